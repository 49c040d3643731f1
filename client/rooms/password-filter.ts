// Implements room passwords. A tag that is derived from the password is part of the room's address,
// so an honest edge lets us meet only those who have the same password.
//
// The edge knows that address, however, and can list anyone. The filter therefore sits between the
// room's connection and its listener, and hides every member whose credentials lack a proof of our
// password. A hidden member gets neither a link through this room nor a key. The proofs are
// checked before the connection reads the message that lists them (proof-queue.ts).
//
// The proof covers the member's connection key. Whoever replays it therefore cannot sign a card for
// that member, even with its stolen persistent identity, and gets no link either.

import { concat } from '../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { equalMacs } from '../../protocol/core/crypto/equal-macs.ts'
import { PROOF_BYTES, passwordTag, prove } from '../../protocol/core/crypto/password-proofs.ts'
import { roomPasswordKey } from '../../protocol/core/crypto/room-password.ts'
import type {
  RoomClientInput,
  RoomClientMachine,
  RoomEvent,
} from '../../protocol/rooms/client/machine.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import { nowMs } from '../core/base/clock.ts'
import { requireSubtle } from '../core/base/platform.ts'
import type { CreateSocketQueue, SocketQueue } from '../core/edge/edge-socket.ts'
import { ProofQueue } from './proof-queue.ts'
import type { RoomServices } from './room-services.ts'

/** What the filter needs from the room's connection (room-connection.ts). */
export interface FilteredConnection {
  readonly name: string
  readonly network: string
  readonly machine: RoomClientMachine
  setPasswordTag(tag: string, createQueue: CreateSocketQueue): void
  setFilter(filter: PasswordFilter): void
  dispatch(input: RoomClientInput): void
  listener(event: RoomEvent): void
}

interface ProtectedRoom {
  readonly password: string
  readonly connection: FilteredConnection
}

/** Derives the password's key, and prepares a connection that has not been started yet. */
export async function protectRoom(
  { password, connection }: ProtectedRoom,
  credentials: Uint8Array,
  owner: RoomServices,
): Promise<PasswordFilter> {
  const subtle = requireSubtle('room passwords')
  const key = await roomPasswordKey(subtle, password, connection.network, connection.name)
  const filter = new PasswordFilter(connection, owner, key)

  const { bytes: peer, session } = owner.parts.identity
  const { hash } = owner.parts.suite
  const [tag, proof] = await Promise.all([
    passwordTag(hash, key),
    prove(hash, key, { peer, session }, credentials),
  ])

  connection.setPasswordTag(tag, (giveUp) => filter.createQueue(giveUp))
  connection.setFilter(filter)
  connection.dispatch({ kind: 'setCredentials', credentials: concat([credentials, proof]) })
  return filter
}

type Listing = Pick<KnownMember, 'peer' | 'session' | 'credentials'>

/** This has all that a proof covers, and the proof. Both ids have a fixed length. */
const toProofKey = ({ peer, session, credentials }: Listing) =>
  toBase64url(concat([peer, session, credentials]))

export class PasswordFilter {
  readonly #visible = new WeakSet<KnownMember>()
  /** The listings with a valid proof that the connection has yet to apply, by `toProofKey`. */
  readonly #proven = new Set<string>()
  readonly #connection: FilteredConnection
  readonly #owner: RoomServices
  readonly #key: Uint8Array
  readonly #keyDerivedAtMs = nowMs()

  constructor(connection: FilteredConnection, owner: RoomServices, key: Uint8Array) {
    this.#connection = connection
    this.#owner = owner
    this.#key = key
  }

  /** How long ago the password's key became ready. */
  get ageMs(): number {
    return nowMs() - this.#keyDerivedAtMs
  }

  isVisible(member: KnownMember): boolean {
    return this.#visible.has(member)
  }

  /** Called for each new socket. */
  createQueue(giveUp: (cause: unknown) => void): SocketQueue {
    const queue = new ProofQueue({ hasProof: (listing) => this.#hasProof(listing), giveUp })
    this.#proven.clear()

    // An error in `handle` stays unhandled, as it would in the socket's own listener.
    return (data, handle) => void queue.add(data, (proven) => this.#handleWith(proven, handle))
  }

  async #hasProof(listing: Listing): Promise<boolean> {
    const { hash } = this.#owner.parts.suite
    const { credentials } = listing

    const expected = await prove(hash, this.#key, listing, credentials.subarray(0, -PROOF_BYTES))
    return equalMacs(expected, credentials.subarray(-PROOF_BYTES))
  }

  #handleWith(proven: readonly Listing[], handle: () => void): void {
    for (const listing of proven) {
      this.#proven.add(toProofKey(listing))
    }

    handle()

    // The roster of a new socket can take several messages, and is applied with the last.
    if (this.#connection.machine.state !== 'connecting') {
      this.#proven.clear()
    }
  }

  onEvent(event: RoomEvent): void {
    if (event.kind === 'arrived' && this.#proven.has(toProofKey(event.member))) {
      this.#visible.add(event.member)
    }

    if (!('member' in event) || this.isVisible(event.member)) {
      this.#connection.listener(event)
    } else if (event.kind === 'arrived' || event.kind === 'received') {
      this.#owner.dropped('not-a-member')
    }
  }
}
