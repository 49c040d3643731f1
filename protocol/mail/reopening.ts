// Decides when the client opens its mailbox's socket again after the edge has refused it.
//
// A socket reconnects by itself until the edge refuses it. The application has no handle with which
// to open a mailbox again, so the client then keeps trying with new sockets, at a slower pace.
//
// A new socket may need a token from the application's `token()` callback. Once that callback has
// declined, the client stops calling it. The user may sign in later, so now and then we also emit
// `allowTokenRetry`, which lets the client ask once more.

import { backoffMs } from '../core/base/backoff.ts'
import type { Machine } from '../core/base/machine-interface.ts'
import { MINUTE_MS } from '../core/base/units.ts'
import type { SocketEnd } from '../core/reconnecting-socket/types.ts'

/** The delay before a refused mailbox is opened again. It doubles up to the maximum. */
export const REOPEN_BASE_MS = 2_000
export const REOPEN_MAX_MS = 15 * MINUTE_MS
/** After this long without a refusal, the delay starts again from its base. */
const BACKOFF_RESET_MS = 2 * REOPEN_MAX_MS

/** The minimum time between two `allowTokenRetry` effects. */
export const TOKEN_RETRY_INTERVAL_MS = MINUTE_MS

/** After these refusals the client closes, so there is nothing to retry. */
const FINAL_REFUSALS: readonly SocketEnd[] = [
  'device-removed',
  'identity-replaced',
  'identity-foreign',
]

/** `Mailbox` is whatever the host identifies a mailbox by. */
export type ReopeningInput<Mailbox> =
  | { readonly kind: 'accepted'; readonly mailbox: Mailbox }
  | { readonly kind: 'refused'; readonly mailbox: Mailbox; readonly reason: SocketEnd }
  /** The user may have signed in again, so the mailboxes should not wait for their backoff. */
  | { readonly kind: 'retryNow' }
  | { readonly kind: 'wake' }

export type ReopeningEffect<Mailbox> =
  { readonly kind: 'reopen'; readonly mailbox: Mailbox } | { readonly kind: 'allowTokenRetry' }

interface MailboxBackoff {
  /** Why the last socket was refused. It is cleared once a socket is accepted. */
  reason?: SocketEnd | undefined
  /** How many refusals have closely followed an earlier one. Each doubles the delay. */
  repeatCount: number
  lastRefusedAtMs?: number
  /** When the next attempt is due. Undefined while one is running, or if none will follow. */
  reopenAtMs?: number | undefined
}

export class ReopeningMachine<Mailbox>
  implements Machine<ReopeningInput<Mailbox>, ReopeningEffect<Mailbox>>
{
  readonly #mailboxes = new Map<Mailbox, MailboxBackoff>()
  #nextTokenRetryAtMs = 0

  get wakeAtMs(): number | undefined {
    const times = [...this.#mailboxes.values()].flatMap(({ reopenAtMs }) => reopenAtMs ?? [])
    return times.length === 0 ? undefined : Math.min(...times)
  }

  /** Returns true from a refusal until a later socket is accepted. */
  isRefused(mailbox: Mailbox): boolean {
    return this.#mailboxes.get(mailbox)?.reason !== undefined
  }

  receive(input: ReopeningInput<Mailbox>, nowMs: number): readonly ReopeningEffect<Mailbox>[] {
    switch (input.kind) {
      case 'accepted':
        this.#findOrAdd(input.mailbox).reason = undefined
        return []

      case 'refused':
        this.#recordRefusal(this.#findOrAdd(input.mailbox), input.reason, nowMs)
        return []

      case 'retryNow':
        // Signing in does not help where another socket of this device has taken over.
        return this.#reopen(({ reason }) => reason !== 'superseded', nowMs)

      case 'wake':
        return this.#reopen(({ reopenAtMs = Infinity }) => reopenAtMs <= nowMs, nowMs)
    }
  }

  #recordRefusal(backoff: MailboxBackoff, reason: SocketEnd, nowMs: number): void {
    // The client has just tried to get a token, so it waits before it asks again. Further refusals
    // do not restart that wait, or it might never end.
    const isFirstRefusal = backoff.reason === undefined
    if (isFirstRefusal) {
      this.#nextTokenRetryAtMs = nowMs + TOKEN_RETRY_INTERVAL_MS
    }

    backoff.reason = reason
    if (!FINAL_REFUSALS.includes(reason)) {
      this.#scheduleReopening(backoff, nowMs)
    }
  }

  #scheduleReopening(backoff: MailboxBackoff, nowMs: number): void {
    // Being accepted does not reset the backoff, because two copies of one device would then take
    // the mailbox from each other in a tight loop.
    const { lastRefusedAtMs } = backoff
    const isRepeated = lastRefusedAtMs !== undefined && nowMs - lastRefusedAtMs < BACKOFF_RESET_MS
    backoff.repeatCount = isRepeated ? backoff.repeatCount + 1 : 0
    backoff.lastRefusedAtMs = nowMs
    backoff.reopenAtMs = nowMs + backoffMs(backoff.repeatCount, REOPEN_BASE_MS, REOPEN_MAX_MS)
  }

  #reopen(isDue: (backoff: MailboxBackoff) => boolean, nowMs: number): ReopeningEffect<Mailbox>[] {
    const effects: ReopeningEffect<Mailbox>[] = []

    for (const [mailbox, backoff] of this.#mailboxes) {
      if (backoff.reopenAtMs === undefined || !isDue(backoff)) {
        continue
      }

      if (nowMs >= this.#nextTokenRetryAtMs) {
        this.#nextTokenRetryAtMs = nowMs + TOKEN_RETRY_INTERVAL_MS
        effects.push({ kind: 'allowTokenRetry' })
      }

      backoff.reopenAtMs = undefined
      effects.push({ kind: 'reopen', mailbox })
    }

    return effects
  }

  #findOrAdd(mailbox: Mailbox): MailboxBackoff {
    const backoff = this.#mailboxes.get(mailbox) ?? { repeatCount: 0 }
    this.#mailboxes.set(mailbox, backoff)

    return backoff
  }
}
