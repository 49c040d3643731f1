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
  /** The first handshake message, if the peer already received it together with our join. */
  readonly sentHello?: Hello | undefined
  /** Tracks the handshakes of all paths through one room. */
  readonly load?: HandshakeLoad | undefined
  /**
   * Takes ownership of the bytes, and may overwrite the `RECORD_FRONT_BYTES` that precede them in
   * their buffer.
   */
  send(channel: PathChannel, bytes: Uint8Array): void
  /**
   * Tells the path that a record is still being encrypted, so that it can wait and send several
   * records in one batch.
   */
  expect?(record: Promise<unknown>): void
  /**
   * Called when the path turns out not to lead to the peer, or when an ordered channel has lost or
   * reordered records.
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

/** Returns the record layer's channel for one of a path's channels. */
export function selectChannel({ via }: Path, pathNumber: number, name: PathChannel): RecordChannel {
  if (via === 'relay') {
    return { path: pathNumber, index: 0, ordered: false }
  }

  return { path: pathNumber, ...DIRECT_CHANNELS[name] }
}
