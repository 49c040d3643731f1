// Helpers for room-delivery.ts: sending over a link, deadlines, and the names of senders.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import type { Via } from '../api.ts'
import { setDeadline } from '../base/deadline.ts'
import type { Endpoint } from '../base/types.ts'
import type { Links } from '../link/links.ts'
import type { LinkSendOptions } from '../link/peer-link.ts'
import type { RoomConnection } from './room-connection.ts'

export type TimedOptions = LinkSendOptions & { readonly timeoutMs: number }

export function sendOverLink(
  links: Links,
  member: string,
  lane: Lane,
  bytes: Uint8Array,
  options: LinkSendOptions,
): Promise<Via> {
  return (
    links.all.get(member)?.send(lane, bytes, options) ??
    Promise.reject(new WaypostError('peer-unreachable', 'the peer has left'))
  )
}

/** Calls `giveUp` when a send times out or is aborted. Returns a function that cancels this. */
export function setSendDeadline(
  connection: RoomConnection,
  options: TimedOptions,
  giveUp: (error: WaypostError) => void,
): () => void {
  const { timeoutMs, signal } = options

  return setDeadline(options, (reason) => {
    const isJoined = connection.machine.state === 'joined'
    const explanation = isJoined ? '' : ', because the room is reconnecting'
    const message =
      reason === 'timeout'
        ? `nobody confirmed the message within ${timeoutMs} ms${explanation}; it may still arrive`
        : 'send was aborted; the message may still arrive'

    giveUp(new WaypostError(reason, message, { cause: signal?.reason }))
  })
}

/**
 * The inbox knows a sender by both of its ids, because a malicious edge can give a connection id to
 * another peer.
 */
export function senderName({ connectionId, id }: Endpoint): string {
  return `${connectionId} ${id}`
}
