// Tests Web Push from a real edge to a local push service. A browser cannot subscribe without its
// vendor's service, so the test gives the client a fake registration.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { jwtVerify } from 'jose'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { disablePush, enablePush } from '../../../client/mail.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { isPushService } from '../../../protocol/mail/push.ts'
import { openClient } from '../../support/clients/clients.ts'
import { passFor } from '../../support/clients/passes.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'
import { hasMailbox, openMailPeer } from '../support/clients.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-push-'))
let edge: LocalEdge
let service: Webhook
let applicationKey = ''

beforeAll(async () => {
  service = await Webhook.start()
  edge = await LocalEdge.start({
    vars: { PUSH_SECRET: 'A'.repeat(43), TEST_PUSH_SERVICES: service.url },
  })
})
afterAll(async () => {
  service?.stop()
  await edge?.stop()
  rmSync(directory, { recursive: true })
})

const person = (identity: string) => openMailPeer(edge.url, { identity, directory })
const pushes = (name: string) => service.received.filter(({ path }) => path === `/${name}`)

function registration(endpoint: string): ServiceWorkerRegistration {
  const subscribe = async (options: { applicationServerKey: string }) => {
    applicationKey = options.applicationServerKey
    return { endpoint }
  }

  return {
    pushManager: { getSubscription: async () => null, subscribe },
  } as unknown as ServiceWorkerRegistration
}

async function subscribed(name: string) {
  const peer = await person(name)
  await enablePush(peer.waypost, registration(`${service.url}/${name}`))
  await hasMailbox(peer)

  return peer
}

it("the edge sends an offline owner a single empty push, which is signed with the subscription's key", async () => {
  const [ada, bob, eve] = [await person('ada'), await subscribed('bob'), await subscribed('eve')]
  await ada.mail.send('while the page is open', { to: bob.id })
  await expect.poll(() => bob.messages()).toHaveLength(1)
  expect(pushes('bob')).toEqual([])
  await disablePush(eve.waypost)
  await Promise.all([bob.waypost.close(), eve.waypost.close()])

  for (const to of [eve.id, bob.id, bob.id, bob.id]) {
    await ada.mail.send('a secret', { to })
  }

  await expect.poll(() => pushes('bob')).toHaveLength(1)

  const { headers, body } = pushes('bob')[0] ?? {}
  expect([body, headers?.['content-length'], headers?.ttl]).toEqual(['', '0', '604800'])
  const [, token = '', key = ''] = /^vapid t=(.*), k=(.*)$/.exec(headers?.authorization ?? '') ?? []
  expect(key).toBe(applicationKey)
  const publicKey = await crypto.subtle.importKey(
    'raw',
    Buffer.from(key, 'base64url'),
    { name: 'ECDSA', namedCurve: 'P-256' },
    false,
    ['verify'],
  )

  await jwtVerify(token, publicKey, { audience: service.url, subject: edge.url })

  // Once the owner has reconnected and left again, the next message triggers a push immediately.
  const back = await person('bob')
  await expect.poll(() => back.messages().length).toBeGreaterThanOrEqual(3)
  await back.waypost.close()
  await ada.mail.send('again', { to: bob.id })
  await expect.poll(() => pushes('bob')).toHaveLength(2)
  expect(pushes('eve')).toEqual([])
})

it('a replaced device gets its subscription back when it returns', async () => {
  const identity = { name: 'cy', secret: () => new Uint8Array(32).fill(3) }
  for (const [visit, device] of [...'abcdea'].entries()) {
    const cy = await openMailPeer(edge.url, { identity, directory: join(directory, device) })
    await hasMailbox(cy)

    if (visit === 0) {
      await enablePush(cy.waypost, registration(`${service.url}/cy`))
    }

    await cy.waypost.close()

    if (visit === 5) {
      await (await person('ada')).mail.send('wake up', { to: cy.id })
    }
  }

  await expect.poll(() => pushes('cy')).toHaveLength(1)
})

it('enablePush() refuses an unlisted push service, the mailbox of another peer, and a client without an identity', async () => {
  const [mallory, bob] = [await person('mallory'), await person('bob')]
  await expect(
    enablePush(mallory.waypost, registration(`${edge.url}/health`)),
  ).rejects.toMatchObject({
    hint: expect.stringContaining('Chrome, Firefox'),
  })

  const init = { method: 'PUT', body: JSON.stringify({ endpoint: `${service.url}/mallory` }) }
  expect(
    (await getFeatureHost(mallory.waypost, 'test').edge.fetch(`v1/mailboxes/${bob.id}/push`, init))
      .status,
  ).toBe(403)
  await expect(enablePush(await openClient(edge.url), registration(''))).rejects.toThrow(
    '`identity`',
  )
})

it('a wildcard in the list of push services matches only subdomains', () => {
  const origins = [
    'https://a.push.apple.com',
    'https://evilpush.apple.com',
    'https://a.push.apple.com.example',
    'http://a.push.apple.com',
    'https://a.push.apple.com:8',
  ]

  expect(origins.filter((origin) => isPushService(origin, {}))).toEqual([
    'https://a.push.apple.com',
  ])
})

it('changing the endpoint does not reset the quiet period between pushes', async () => {
  const [ada, dan, fay] = [await person('ada2'), await subscribed('dan'), await subscribed('fay')]
  const headers = {
    Authorization: `Bearer ${await passFor(parsePeerId(dan.id))}`,
    'Content-Type': 'application/json',
  }
  const change = async (method: string, body: string | null = null) =>
    expect(
      (await fetch(`${edge.url}/v1/mailboxes/${dan.id}/push`, { method, headers, body })).status,
    ).toBe(204)
  await Promise.all([dan.waypost.close(), fay.waypost.close()])
  await ada.mail.send('first', { to: dan.id })
  await expect.poll(() => pushes('dan')).toHaveLength(1)
  await change('DELETE')
  await change('PUT', JSON.stringify({ endpoint: `${service.url}/dan2` }))

  for (const to of [dan.id, fay.id]) {
    await ada.mail.send('second', { to })
  }

  await expect.poll(() => pushes('fay')).toHaveLength(1)
  expect(pushes('dan2')).toEqual([])
})
