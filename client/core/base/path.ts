// A path carries bytes to one tab of a peer: through a room, or directly. A link uses all its paths alike.

import type { PathName } from '../../../protocol/core/base/traffic.ts'
import type { ChannelName } from '../../../protocol/core/link/machine.ts'
import type { Binding } from '../../../protocol/core/session/handshake/channel-binding.ts'
import type { Hello } from '../../../protocol/core/session/handshake/initiator.ts'
import type { Role } from '../../../protocol/core/session/handshake/session.ts'

export interface Path {
  readonly via: PathName
  /** Properties of the path that both ends see. They are hashed into the keys, so a path to another peer carries no messages. */
  binding(role: Role): Binding
  /** The first message of a handshake, if the peer has it from our join. */
  readonly sentHello?: Hello | undefined
  /** Keeps the bytes, and may write over the `RECORD_FRONT_BYTES` before them in their buffer. */
  send(channel: ChannelName, bytes: Uint8Array): void
  /** Announces a record that is being encrypted, so that the path can send it together with others. */
  expect?(record: Promise<unknown>): void
  /** Called when the path does not lead to the peer, or has lost or reordered what it must keep in order. */
  giveUp(): void
}

/** Orders what this end and the other end see of a path. */
export function bothEnds<End>(role: Role, ours: End, theirs: End): { initiator: End; responder: End } {
  return role === 'initiator'
    ? { initiator: ours, responder: theirs }
    : { initiator: theirs, responder: ours }
}
