// Tests a mailbox's Web Push notifications in Node, with a fake storage and a fake `fetch`.

import { decodeJwt } from 'jose'
import { afterEach, expect, it, vi } from 'vitest'
import { Pusher } from '../../../durable-objects/mail/push.ts'
import type { Subscription } from '../../../protocol/mail/push.ts'

const SUBSCRIPTION = { endpoint: 'https://a.push.apple.com/ada', contact: 'https://edge.example' }

afterEach(() => vi.restoreAllMocks())

/** Stores each of the subscriptions in turn, and then sends one push. */
async function pushAfter(...subscriptions: readonly Subscription[]): Promise<void> {
  const rows = new Map<string, unknown>()
  const kv = { get: rows.get.bind(rows), put: rows.set.bind(rows) }
  const pushes: Promise<void>[] = []
  const ctx = { storage: { kv }, waitUntil: (push: Promise<void>) => pushes.push(push) }
  const pusher = new Pusher(ctx as unknown as DurableObjectState, { PUSH_SECRET: 'A'.repeat(43) })

  for (const subscription of subscriptions) {
    pusher.subscribe(subscription)
  }

  pusher.notify()
  await Promise.all(pushes)
}

it('names the new contact of a subscription whose endpoint has not changed', async () => {
  const fetch = vi.spyOn(globalThis, 'fetch').mockResolvedValue(new Response())

  await pushAfter(SUBSCRIPTION, { ...SUBSCRIPTION, contact: 'https://moved.example' })

  const authorization = new Headers(fetch.mock.lastCall?.[1]?.headers).get('Authorization') ?? ''
  const [, token = ''] = /^vapid t=(.*),/.exec(authorization) ?? []
  expect(decodeJwt(token).sub).toBe('https://moved.example')
})

it('logs why a push could not be sent', async () => {
  vi.spyOn(globalThis, 'fetch').mockRejectedValue(new Error('no route to the service'))
  const warn = vi.spyOn(console, 'warn').mockReturnValue()

  await pushAfter(SUBSCRIPTION)

  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('no route to the service'))
})
