// Helpers for sending in a room: one sends without waiting for an acknowledgement, and the other
// limits how long a reliable send may wait for one.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { setDeadline } from '../base/deadline.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { sendAbortedError } from '../link/errors.ts'
import type { Links } from '../link/links.ts'
import type { LinkSendOptions } from '../link/send-options.ts'
import type { RoomConnection } from './room-connection.ts'

export type TimedOptions = LinkSendOptions & { readonly timeoutMs: number }

export function sendDatagram(links: Links, to: Endpoint, bytes: Uint8Array): void {
  const link = links.findByEndpoint(to)
  link?.connect()
  link?.sendDatagram(bytes)
}

/** Calls `giveUp` when a send times out or is aborted. Returns a function that cancels this. */
export function setSendDeadline(
  connection: RoomConnection,
  options: TimedOptions,
  giveUp: (error: WaypostError) => void,
): () => void {
  const { timeoutMs, signal } = options

  return setDeadline(options, (reason) => {
    if (reason === 'aborted') {
      return giveUp(sendAbortedError(signal))
    }

    const isJoined = connection.machine.state === 'joined'
    const explanation = isJoined ? '' : ', because the room is offline'
    const problem = `nobody confirmed the message within ${timeoutMs} ms${explanation}; it may still arrive`
    giveUp(new WaypostError(reason, problem))
  })
}
