// Web Push, as a part of a mailbox: wakes the owner's device when mail arrives while it is away. The push has no content.

import { type Given, readSettings } from '../../../protocol/core/edge/settings/setting-types.ts'
import { MAILBOX_EVENT } from '../../../protocol/mail/mailbox/events.ts'
import { type VapidSubtle, vapidKey } from '../../../protocol/mail/push/crypto/vapid.ts'
import {
  isPushService,
  PUSH_ANSWER_MS,
  PUSH_EVERY_MS,
  PUSH_RETRY_MS,
  PUSH_SETTINGS,
  PUSH_TTL_S,
} from '../../../protocol/mail/push/limits.ts'
import type { Subscription } from '../../../protocol/mail/push/subscription.ts'
import type { ObjectFeature, ObjectPart } from '../../core/feature.ts'

type Settings = Given<typeof PUSH_SETTINGS>

interface Stored extends Subscription {
  /** No push is sent before this time. */
  readonly quietUntilMs: number
}

const KEY = 'push'
/** Keeps the pause of a deleted subscription. */
const NONE: Subscription = { endpoint: '', contact: '' }
/** The answers of a service for a subscription that has ended. */
const GONE = [404, 410]

export const push: ObjectFeature = {
  name: 'push',
  attach: (ctx, env) => ((env as Settings).PUSH_SECRET ? new Pusher(ctx, env as Settings) : undefined),
}

class Pusher implements ObjectPart {
  readonly #ctx: DurableObjectState
  readonly #settings: Settings

  constructor(ctx: DurableObjectState, settings: Settings) {
    this.#ctx = ctx
    this.#settings = settings
  }

  /** Replaces the subscription, or deletes it. The Worker has checked the owner and the address. Neither ends the pause between pushes. */
  request(subscription: Subscription | null): void {
    const { kv } = this.#ctx.storage
    const quietUntilMs = kv.get<Stored>(KEY)?.quietUntilMs ?? 0
    if (subscription === null && quietUntilMs <= Date.now()) kv.delete(KEY)
    else if (this.#stored?.endpoint !== subscription?.endpoint)
      this.#store(subscription ?? NONE, quietUntilMs)
  }

  /** The pause is stored, shortened if the push fails, and ended when the owner connects. */
  rowsFor(event: string): number {
    return event === MAILBOX_EVENT.mailWaits && this.#stored !== undefined ? 3 : 0
  }

  onEvent(event: string): void {
    const stored = this.#stored
    if (stored === undefined) return
    if (event === MAILBOX_EVENT.deviceReplaced) this.#ctx.storage.kv.delete(KEY)
    if (event === MAILBOX_EVENT.ownerConnected && stored.quietUntilMs > Date.now()) this.#store(stored, 0)
    if (event !== MAILBOX_EVENT.mailWaits || stored.quietUntilMs > Date.now()) return
    this.#store(stored, Date.now() + PUSH_EVERY_MS)
    this.#ctx.waitUntil(this.#push(stored))
  }

  get #stored(): Stored | undefined {
    const stored = this.#ctx.storage.kv.get<Stored>(KEY)
    return stored?.endpoint === NONE.endpoint ? undefined : stored
  }

  #store({ endpoint, contact }: Subscription, quietUntilMs: number): void {
    this.#ctx.storage.kv.put(KEY, { endpoint, contact, quietUntilMs })
  }

  async #push(subscription: Subscription): Promise<void> {
    const status = await this.#send(subscription).catch(() => undefined)
    if (this.#stored?.endpoint !== subscription.endpoint || (status !== undefined && status < 300)) return
    if (GONE.includes(status ?? 0)) this.#ctx.storage.kv.delete(KEY)
    else this.#store(subscription, Date.now() + PUSH_RETRY_MS)
  }

  async #send({ endpoint, contact }: Subscription): Promise<number | undefined> {
    const { PUSH_SECRET: secret, PUSH_SERVICES: services } = readSettings(PUSH_SETTINGS, this.#settings)
    const { origin } = new URL(endpoint)
    if (secret === undefined || !isPushService(services, origin)) return undefined
    const key = await vapidKey(crypto.subtle as unknown as VapidSubtle, secret)
    const answer = await fetch(endpoint, {
      method: 'POST',
      // A push replaces one with the same topic that still waits at the service.
      headers: {
        Authorization: await key.authorization(origin, contact, Date.now()),
        TTL: `${PUSH_TTL_S}`,
        Topic: 'mail',
      },
      body: new Uint8Array(),
      redirect: 'manual',
      signal: AbortSignal.timeout(PUSH_ANSWER_MS),
    })
    await answer.body?.cancel()
    return answer.status
  }
}
