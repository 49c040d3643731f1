// Sends a Web Push notification, without any content, to wake a mailbox's owner. envelope-queue.ts
// calls `notify` when mail arrives while the owning device is offline. Each push starts a quiet
// period in which no other is sent. The end of that period is stored in one row together with the
// device's push subscription.

import { MINUTE_MS } from '../../protocol/core/base/units.ts'
import { type RawValuesOf, readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { type VapidSubtle, vapidKey } from '../../protocol/mail/crypto/vapid.ts'
import { isPushService, PUSH_SETTINGS, type Subscription } from '../../protocol/mail/push.ts'
import { logFailure } from '../core/log-failure.ts'

/** An offline device gets at most one push per interval, however much mail arrives. */
const PUSH_INTERVAL_MS = 10 * MINUTE_MS
/** If the push service does not accept a push, the next may be sent after this shorter delay. */
const PUSH_RETRY_MS = 30_000
const PUSH_TIMEOUT_MS = 5_000
/** How long the push service stores a push for a device that is switched off. */
const PUSH_TTL_S = 7 * 86_400

export type PushSettings = RawValuesOf<typeof PUSH_SETTINGS>

interface StoredSubscription extends Subscription {
  /** No push is sent before this time. */
  readonly quietUntilMs: number
}

const SUBSCRIPTION_KEY = 'push'
/** Stored in place of a deleted subscription, so that unsubscribing keeps the quiet period. */
const UNSUBSCRIBED: Subscription = { endpoint: '', contact: '' }
/** The statuses with which a push service reports that a subscription has ended. */
const GONE_STATUSES = [404, 410]

export class Pusher {
  readonly #ctx: DurableObjectState
  readonly #settings: PushSettings

  constructor(ctx: DurableObjectState, settings: PushSettings) {
    this.#ctx = ctx
    this.#settings = settings
  }

  /**
   * Replaces or deletes the subscription, without resetting the quiet period that follows each
   * push. The Worker has already checked the caller and the endpoint.
   */
  subscribe(subscription: Subscription | null): void {
    if (!this.#isEnabled) {
      return
    }

    const quietUntilMs = this.#readRow()?.quietUntilMs ?? 0
    if (subscription === null) {
      this.#unsubscribe(quietUntilMs)
      return
    }

    const current = this.#subscription
    const isUnchanged =
      current?.endpoint === subscription.endpoint && current?.contact === subscription.contact
    if (!isUnchanged) {
      this.#store(subscription, quietUntilMs)
    }
  }

  /** The row must outlast the quiet period, or subscribing again would allow a push at once. */
  #unsubscribe(quietUntilMs: number): void {
    if (quietUntilMs <= Date.now()) {
      this.#ctx.storage.kv.delete(SUBSCRIPTION_KEY)
    } else if (this.#subscription !== undefined) {
      this.#store(UNSUBSCRIBED, quietUntilMs)
    }
  }

  /**
   * Maximum number of row writes that one push causes: one each for starting the quiet period,
   * shortening it after a failure, and ending it.
   */
  get rowsPerPush(): number {
    return this.#subscription === undefined ? 0 : 3
  }

  /** Sends a push, unless the device has no subscription or has recently been sent a push. */
  notify(): void {
    const stored = this.#subscription
    if (stored === undefined || stored.quietUntilMs > Date.now()) {
      return
    }

    this.#store(stored, Date.now() + PUSH_INTERVAL_MS)
    this.#ctx.waitUntil(this.#push(stored))
  }

  /** Ends the quiet period, so that the next message after the owner leaves causes a push. */
  endQuietPeriod(): void {
    const stored = this.#subscription
    if (stored !== undefined && stored.quietUntilMs > Date.now()) {
      this.#store(stored, 0)
    }
  }

  /** Deletes the subscription of a device that no longer owns this mailbox. */
  deleteSubscription(): void {
    if (this.#subscription !== undefined) {
      this.#ctx.storage.kv.delete(SUBSCRIPTION_KEY)
    }
  }

  /** Pushes are signed with a key from PUSH_SECRET, so an edge without it sends none. */
  get #isEnabled(): boolean {
    return Boolean(this.#settings.PUSH_SECRET)
  }

  get #subscription(): StoredSubscription | undefined {
    if (!this.#isEnabled) {
      return undefined
    }

    const stored = this.#readRow()
    return stored?.endpoint === UNSUBSCRIBED.endpoint ? undefined : stored
  }

  #readRow(): StoredSubscription | undefined {
    return this.#ctx.storage.kv.get<StoredSubscription>(SUBSCRIPTION_KEY)
  }

  #store({ endpoint, contact }: Subscription, quietUntilMs: number): void {
    this.#ctx.storage.kv.put(SUBSCRIPTION_KEY, { endpoint, contact, quietUntilMs })
  }

  /** Sends a push. If that fails, it deletes a dead subscription or shortens the quiet period. */
  async #push(subscription: Subscription): Promise<void> {
    // There is no status if the request failed, or if the settings forbid it. Both are treated like
    // a temporary refusal by the push service, so a later message tries again.
    const status = await this.#send(subscription).catch((error) => {
      logFailure('a push notification could not be sent', error)
      return undefined
    })

    const isReplaced = this.#subscription?.endpoint !== subscription.endpoint
    const isAccepted = status !== undefined && status < 300
    if (isReplaced || isAccepted) {
      return
    }

    if (status !== undefined && GONE_STATUSES.includes(status)) {
      this.#ctx.storage.kv.delete(SUBSCRIPTION_KEY)
    } else {
      this.#store(subscription, Date.now() + PUSH_RETRY_MS)
    }
  }

  /** Resolves to the push service's status, or to undefined if the settings forbid the request. */
  async #send({ endpoint, contact }: Subscription): Promise<number | undefined> {
    const { PUSH_SECRET: secret } = readSettings(PUSH_SETTINGS, this.#settings)
    const { origin } = new URL(endpoint)
    if (secret === undefined || !isPushService(origin, this.#settings)) {
      return undefined
    }

    const key = await vapidKey(crypto.subtle as unknown as VapidSubtle, secret)
    const response = await fetch(endpoint, {
      method: 'POST',
      headers: {
        Authorization: await key.authorization(origin, contact, Date.now()),
        TTL: `${PUSH_TTL_S}`,
        // The push service replaces an undelivered push that has the same topic.
        Topic: 'mail',
      },
      body: new Uint8Array(),
      redirect: 'manual',
      signal: AbortSignal.timeout(PUSH_TIMEOUT_MS),
    })

    await response.body?.cancel()
    return response.status
  }
}
