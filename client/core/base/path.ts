// The interface through which a link sends its bytes. A link is our connection to one endpoint of a
// peer, such as a browser tab. A *path* is one route for that link: either relayed through a room
// on the edge, or direct. Both kinds implement `Path`. What travels on a path are *records*, which
// are encrypted packets.

import type { PathName } from '../../../protocol/core/base/traffic.ts'
import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import type { Binding } from '../../../protocol/core/session/handshake/channel-binding.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import type { Role } from '../../../protocol/core/session/handshake/session.ts'
import type { HandshakeLoad } from '../../../protocol/core/session/key-exchange/handshake-load.ts'
import type { RecordChannel } from '../../../protocol/core/session/records/record-layer.ts'

export interface Path {
  readonly via: PathName
  /**
   * Returns the properties of the path that both ends can see. They are hashed into the session
   * keys, so the handshake fails if the two ends are not on the same path.
   */
  binding(role: Role): Binding
  /**
   * On a relay path, our first handshake message can travel in the request with which we join the
   * room. This is that message, if the peer has received it in that way.
   */
  readonly sentHello?: Hello | undefined
  /**
   * Only a path through a room has this. It estimates whether an overdue handshake message is
   * merely queued behind the room's other handshakes, and so should not be sent again yet.
   */
  readonly load?: HandshakeLoad | undefined
  /**
   * Takes ownership of the bytes. The path may write its header into the same buffer, just in front
   * of them. Records are allocated with room for that (protocol/core/session/records/layout.ts).
   */
  send(channel: PathChannel, bytes: Uint8Array): void
  /**
   * Tells the path that a record is still being encrypted, so that it can wait and send several
   * records in one batch.
   */
  holdBatchFor?(record: Promise<unknown>): void
  /**
   * Abandons a direct path that has turned out not to lead to the peer, or whose ordered channel
   * has lost or reordered records. A relay path ignores this, because it is expected to lose
   * records.
   */
  giveUp(): void
}

/**
 * Labels our end and the other end of a path as initiator and responder, so that both sides compute
 * the same binding.
 */
export function bothEnds<End>(
  role: Role,
  ours: End,
  theirs: End,
): { initiator: End; responder: End } {
  return role === 'initiator'
    ? { initiator: ours, responder: theirs }
    : { initiator: theirs, responder: ours }
}

/**
 * Each of a direct path's three channels has its own keys and record numbers. A relay path has a
 * single channel, which is unordered, because the edge may drop what it relays.
 */
const DIRECT_CHANNELS: Readonly<Record<PathChannel, Omit<RecordChannel, 'path'>>> = {
  control: { index: 0, ordered: true },
  bulk: { index: 1, ordered: true },
  datagram: { index: 2, ordered: false },
}

/**
 * Translates the name of a path's channel into the numbers by which the record layer selects its
 * keys. A link can have several paths, and gives each of them a `pathNumber`.
 */
export function toRecordChannel(
  { via }: Path,
  pathNumber: number,
  name: PathChannel,
): RecordChannel {
  if (via === 'relay') {
    return { path: pathNumber, index: 0, ordered: false }
  }

  return { path: pathNumber, ...DIRECT_CHANNELS[name] }
}
