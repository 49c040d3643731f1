// The keys of simulated clients: an identity for each name, and a fast replacement for
// cryptography.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { identityFromSeed, type Signer } from '../../protocol/core/identity/keys.ts'
import type { RoomClientMachine } from '../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import { EncryptedLink, type RelayRoute } from './encrypted-link.ts'
import type { LinkListener } from './link-host.ts'
import type { World } from './simulator.ts'
import { toySuite } from './toy-suite.ts'

export interface ClientKeys {
  readonly suite: Suite
  readonly identity: Signer
  /**
   * Delivers a relayed message as an unreliable room might: the message can be duplicated, delayed
   * or lost.
   */
  readonly deliverUnreliably: (arrive: () => void) => void
  readonly onLink: (link: EncryptedLink) => void
}

export interface RoomConditions {
  lossShare: number
  duplicateShare: number
  lateShare: number
}

const LATE_MS = 800

/**
 * Holds an identity for each name. They are created before the simulation starts, because key
 * generation is asynchronous.
 */
export class Keyring {
  readonly room: RoomConditions = { lossShare: 0, duplicateShare: 0, lateShare: 0 }
  /** The links of all clients, including closed links. */
  readonly links: EncryptedLink[] = []
  readonly #world: World
  readonly #suite: Suite
  readonly #identities: ReadonlyMap<string, Signer>

  private constructor(world: World, suite: Suite, identities: ReadonlyMap<string, Signer>) {
    this.#world = world
    this.#suite = suite
    this.#identities = identities
  }

  static async of(world: World, names: readonly string[]): Promise<Keyring> {
    const suite = toySuite(world.random('suite').bytes)
    const identities = new Map<string, Signer>()

    for (const name of names) {
      const seed = world.random(`${name} identity`).bytes(32)
      identities.set(name, await identityFromSeed(suite, seed))
    }

    return new Keyring(world, suite, identities)
  }

  readonly keysOf = (name: string): ClientKeys => {
    const identity = this.#identities.get(name)
    if (identity === undefined) {
      throw new Error(`no keys for ${name}`)
    }

    const random = this.#world.random(`room of ${name}`)
    const deliverUnreliably = (arrive: () => void) => {
      const { lossShare, duplicateShare, lateShare } = this.room
      for (let copies = random.chance(duplicateShare) ? 2 : 1; copies > 0; copies--) {
        if (random.chance(lossShare)) {
          continue
        }

        if (random.chance(lateShare)) {
          this.#world.after(random.below(LATE_MS), arrive)
        } else {
          arrive()
        }
      }
    }

    return {
      suite: this.#suite,
      identity,
      deliverUnreliably,
      onLink: (link) => this.links.push(link),
    }
  }
}

/** The part of a client that its links use. */
interface LinkOwner {
  /** The connection id. */
  readonly id: string
  readonly session: Uint8Array
  readonly machine: RoomClientMachine
  failed(error: unknown): void
}

interface LinkSetup {
  readonly world: World
  readonly name: string
  readonly member: KnownMember
  readonly room: string
  readonly keys: ClientKeys
}

export function createEncryptedLink(
  client: LinkOwner,
  setup: LinkSetup,
  listener: LinkListener,
): EncryptedLink {
  const { world, name, member, room, keys } = setup
  const { suite, identity, deliverUnreliably } = keys
  const { connectionId: id, peer } = member
  const link = new EncryptedLink(
    {
      world,
      name,
      keys: {
        suite,
        identity,
        peer,
        winsTies: client.id < id,
        admits: () => true,
        onFailure: (error) => {
          throw error
        },
      },
    },
    {
      ...listener,
      relay: (bytes) => deliverUnreliably(() => listener.relay(bytes)),
      relayRoutes: () => findRoutes(client, room, id),
      failed: (error) => client.failed(error),
    },
  )

  keys.onLink(link)
  return link
}

/**
 * Returns the addresses of both peers if both are in the room, as
 * client/core/room/room-connection.ts does.
 */
function findRoutes(client: LinkOwner, room: string, id: string): readonly RelayRoute[] {
  const { address } = client.machine
  const member = client.machine.roster.get(id)
  if (address === undefined || member === undefined || !client.machine.canReach(id)) {
    return []
  }

  const ours = { address, session: client.session }
  const theirs = { address: member.address, session: member.session }
  return [{ room, ours, theirs }]
}
