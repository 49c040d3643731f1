// Implements room passwords. A tag that is derived from the password is part of the room's address,
// so an honest edge lets us meet only those who have the same password.
//
// The edge knows that address, however, and can list anyone. The filter therefore sits between the
// room's connection and its listener, and hides every member whose credentials lack a proof of our
// password. A hidden member gets neither a link through this room nor a key.
//
// The proof covers the member's connection key. Whoever replays it therefore cannot sign a card for
// that member, even with its stolen persistent identity, and gets no link either.

import { concat } from '../../protocol/core/base/formats/bytes.ts'
import { equalMacs } from '../../protocol/core/crypto/equal-macs.ts'
import { PROOF_BYTES, passwordTag, prove } from '../../protocol/core/crypto/password-proofs.ts'
import { roomPasswordKey } from '../../protocol/core/crypto/room-password.ts'
import type { RoomClientInput, RoomEvent } from '../../protocol/rooms/client/machine.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import { nowMs } from '../core/base/clock.ts'
import { requireSubtle } from '../core/base/platform.ts'
import type { ClientServices } from './client-services.ts'

/** What the filter needs from the room's connection (room-connection.ts). */
export interface FilteredConnection {
  readonly name: string
  readonly network: string
  setPasswordTag(tag: string): void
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
  owner: ClientServices,
): Promise<PasswordFilter> {
  const subtle = requireSubtle('room passwords')
  const key = await roomPasswordKey(subtle, password, connection.network, connection.name)
  const filter = new PasswordFilter(connection, owner, key)

  const { bytes: peer, session } = owner.parts.identity
  const proof = prove(key, { peer, session }, credentials)

  connection.setPasswordTag(passwordTag(key))
  connection.setFilter(filter)
  connection.dispatch({ kind: 'setCredentials', credentials: concat([credentials, proof]) })
  return filter
}

export class PasswordFilter {
  readonly #visible = new WeakSet<KnownMember>()
  readonly #connection: FilteredConnection
  readonly #owner: ClientServices
  readonly #key: Uint8Array
  readonly #keyDerivedAtMs = nowMs()

  constructor(connection: FilteredConnection, owner: ClientServices, key: Uint8Array) {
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

  /** The check is synchronous, so that the room's events keep their order. */
  onEvent(event: RoomEvent): void {
    if (event.kind === 'arrived') {
      const { member } = event
      const expected = prove(this.#key, member, member.credentials.subarray(0, -PROOF_BYTES))

      if (equalMacs(expected, member.credentials.subarray(-PROOF_BYTES))) {
        this.#visible.add(member)
      }
    }

    if (!('member' in event) || this.isVisible(event.member)) {
      this.#connection.listener(event)
    } else if (event.kind === 'arrived' || event.kind === 'received') {
      this.#owner.dropped('not-a-member')
    }
  }
}
