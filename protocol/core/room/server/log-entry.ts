// The entries of a room's log (room-log.ts). The room's handlers describe what has happened as a
// `NewEntry`. `createEntry` turns each kind into the same flat record, which is how entries are
// stored while the room hibernates (shares.ts).
//
// Each entry counts against an *owner*, and a full log evicts from the owner that occupies most of
// it. An appended frame belongs to its sender's peer. All other entries belong to the room itself,
// so a flood of joins and leaves evicts earlier joins and leaves, whichever peers they concern.

import { concat } from '../../base/bytes.ts'
import * as t from '../../base/codec.ts'
import { toBase64url } from '../../base/encoding.ts'
import { NO_BYTES } from '../../base/units.ts'
import { PEER_ID_BYTES } from '../../identity/peer-id.ts'
import type { ConnectedMember, Endpoint } from './member.ts'

/** In each kind, `frame` is what the other members receive. */
export type NewEntry =
  /** A member has sent a reliable frame, which it recognizes by `appendId`. */
  | {
      readonly kind: 'append'
      readonly frame: Uint8Array
      readonly from: ConnectedMember
      readonly appendId: number
    }
  /** `accessFrame` states the member's rights. It is empty if the edge checks no rights. */
  | { readonly kind: 'join'; readonly frame: Uint8Array; readonly accessFrame: Uint8Array }
  | {
      readonly kind: 'leave'
      readonly frame: Uint8Array
      readonly accessFrame: Uint8Array
      /** The member that has left, if the room must remember it (absentees.ts). */
      readonly absentee: Endpoint | undefined
    }
  /** A client that is no longer a member has lost its access. */
  | { readonly kind: 'revocation'; readonly frame: Uint8Array; readonly absentee: Endpoint }

/** An entry as it is stored. The fields that do not apply to it are those of `ROOM_DEFAULTS`. */
export interface RoomLogEntry {
  /** Distinguishes it from the records of reconnecting members, which are stored beside it. */
  readonly kind: 'entry'
  readonly position: number
  readonly atMs: number
  readonly frame: Uint8Array
  readonly owner: string

  // Only for an append:
  /** The number by which frames refer to the member that sent it. */
  readonly sender: number
  readonly appendId: number

  // Only for the room's own entries:
  readonly accessFrame: Uint8Array
  /** The absentee's peer id and session. */
  readonly endpointBytes: Uint8Array
}

export const STORED_ENTRY_FIELDS = {
  position: t.u32,
  atMs: t.u48,
  sender: t.u32,
  appendId: t.u32,
  owner: t.sized(t.text, t.u8),
  endpointBytes: t.sized(t.rest, t.u8),
  accessFrame: t.sized(t.rest),
  frame: t.sized(t.rest),
}

/** No member has this `sender`, and no peer has this `owner`. */
const ROOM_DEFAULTS = {
  sender: 0xffff_ffff,
  owner: '',
  appendId: 0,
  endpointBytes: NO_BYTES,
  accessFrame: NO_BYTES,
}

/** The memory that an entry needs besides its bytes, so that tiny entries are bounded too. */
const ENTRY_OVERHEAD_BYTES = 64

export function createEntry(entry: NewEntry, position: number, atMs: number): RoomLogEntry {
  const base: RoomLogEntry = { ...ROOM_DEFAULTS, kind: 'entry', position, atMs, frame: entry.frame }

  switch (entry.kind) {
    case 'append': {
      const { address, peer } = entry.from
      return { ...base, sender: address, owner: ownerKey(peer), appendId: entry.appendId }
    }

    case 'join':
      return { ...base, accessFrame: entry.accessFrame }

    case 'leave': {
      const endpointBytes = entry.absentee === undefined ? NO_BYTES : packEndpoint(entry.absentee)
      return { ...base, accessFrame: entry.accessFrame, endpointBytes }
    }

    case 'revocation':
      return { ...base, endpointBytes: packEndpoint(entry.absentee) }
  }
}

/** True for a frame that a member has appended, and false for the room's own entries. */
export function isAppend({ sender }: RoomLogEntry): boolean {
  return sender !== ROOM_DEFAULTS.sender
}

export function entryBytes({ endpointBytes, accessFrame, frame }: RoomLogEntry): number {
  return ENTRY_OVERHEAD_BYTES + endpointBytes.length + accessFrame.length + frame.length
}

/** Half of a peer id is enough to tell peers apart, and saves space in the stored log. */
function ownerKey(peer: Uint8Array): string {
  return toBase64url(peer.subarray(0, peer.length / 2))
}

function packEndpoint({ peer, session }: Endpoint): Uint8Array {
  return concat([peer, session])
}

export function unpackEndpoint(bytes: Uint8Array): Endpoint {
  return { peer: bytes.slice(0, PEER_ID_BYTES), session: bytes.slice(PEER_ID_BYTES) }
}
