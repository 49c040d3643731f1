// Requests of one room, or of the client: waits for replies, and sends those of our listeners.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { lateError } from '../../../protocol/core/base/late-errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { LINK_MESSAGE_BYTES_MAX, LINK_TTL_MS } from '../../../protocol/core/link/limits.ts'
import { POSITION_BYTES_MAX } from '../../../protocol/core/room/delivery/messages.ts'
import { nowMs, setAlarm } from '../machine-runner.ts'
import type { Tab } from '../types.ts'
import type { ChannelOwner, ReceivedMessage } from './channel-owner.ts'
import { FAILED, report } from './listeners.ts'
import type { Limits } from './types.ts'

interface SentRequest {
  /** Only this tab can answer. */
  readonly tab: Tab
  readonly number: number
  readonly sending: Promise<unknown>
}

interface Waiting {
  readonly tab: Tab
  readonly resolve: (reply: unknown) => void
  readonly reject: (error: unknown) => void
}

export class Requests {
  readonly #owner: ChannelOwner
  readonly #waiting = new Map<number, Waiting>()

  constructor(owner: ChannelOwner) {
    this.#owner = owner
  }

  /** Resolves to the reply. */
  async answer(
    { tab, number, sending }: SentRequest,
    { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: Limits,
  ): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers<unknown>()
    const timeout = () => reject(new WaypostError('timeout', `request: no answer within ${timeoutMs} ms`))
    const abort = () => reject(new WaypostError('aborted', 'request: aborted', { cause: signal?.reason }))
    const alarm = setAlarm(nowMs() + timeoutMs, timeout)
    signal?.addEventListener('abort', abort)
    this.#waiting.set(number, { tab, resolve, reject })
    sending.catch(reject)
    try {
      return await promise
    } finally {
      alarm.cancel()
      signal?.removeEventListener('abort', abort)
      this.#waiting.delete(number)
    }
  }

  settle({ tab, values, handling }: ReceivedMessage): void {
    handling.finish()
    const request = this.#waiting.get(values[0] as number)
    if (request?.tab.connectionId !== tab.connectionId) return this.#owner.dropped('stale')
    if (values.length > 1) request.resolve(values[1])
    else request.reject(lateError('declined', 'request: the listener of the peer threw an error'))
  }

  /** The reply is the first result that is not undefined. */
  reply({ tab, values }: ReceivedMessage, results: readonly unknown[]): void {
    const reply = results.find((result) => result !== undefined && result !== FAILED)
    const hasFailed = reply === undefined && results.includes(FAILED)
    // We cannot know how long the caller waits, so the reply waits for as long as any message can.
    const options = { to: tab, timeoutMs: LINK_TTL_MS, isUnordered: true }
    const send = (items: readonly unknown[]) => {
      const bytes = encodeCbor([this.#owner.room, values[3], ...items], 'reply')
      if (bytes.length > LINK_MESSAGE_BYTES_MAX - POSITION_BYTES_MAX)
        throw new WaypostError(
          'too-large',
          `the reply has ${bytes.length} bytes, which is more than a message can hold`,
        )
      // If the caller is gone, its request has failed there.
      this.#owner.send(bytes, options).catch(() => this.#owner.dropped('no-such-member'))
    }
    try {
      send(hasFailed ? [] : [reply])
    } catch (error) {
      send([]) // The listener returned something that cannot be sent, so the request fails.
      report(error)
    }
  }

  tabLeft({ connectionId }: Tab): void {
    for (const { tab, reject } of this.#waiting.values())
      if (tab.connectionId === connectionId)
        reject(new WaypostError('peer-unreachable', 'request: the peer left before it answered'))
  }

  close(error: WaypostError): void {
    for (const { reject } of this.#waiting.values()) reject(error)
  }
}
