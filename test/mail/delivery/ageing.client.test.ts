// Tests that mailboxes keep working over time, with real keys and an edge whose date advances
// together with that of the clients.

import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { HEAD_BYTES, readHead } from '../../../protocol/mail/crypto/prekey-publication.ts'
import { deviceDirectory } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { hasMailbox, openMailPeer } from '../support/clients.ts'

let edge: Awaited<ReturnType<typeof startCloudEdge>>

beforeAll(async () => {
  edge = await startCloudEdge()
  vi.useFakeTimers({ toFake: ['Date'], shouldAdvanceTime: true })
})

afterAll(async () => {
  vi.useRealTimers()
  await edge.close()
})

async function advance(days: number): Promise<void> {
  await edge.advance(days * DAY_MS)
  vi.setSystemTime(Date.now() + days * DAY_MS)
}

async function open(identity: string) {
  const peer = await openMailPeer(edge.url, { identity, directory: deviceDirectory(1) })
  await hasMailbox(peer)
  return peer
}

async function fetchPrekeyHour(peer: string): Promise<number> {
  const response = await fetch(`${edge.url}/v1/mailboxes/${peer}/prekeys`)
  const bundle = fromBase64url((await response.json()).bundle) ?? new Uint8Array()
  return readHead(bundle.slice(0, HEAD_BYTES))?.madeHour ?? Number.NaN
}

it('rotates the prekeys of a client that stays online', async () => {
  const bot = await open('bot')
  const firstHour = await fetchPrekeyHour(bot.id)

  await advance(8)

  await expect.poll(() => fetchPrekeyHour(bot.id), { interval: 1_000 }).toBeGreaterThan(firstHour)
})

it('delivers mail from old and new contacts to a user who was offline for eleven months', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  await ada.mail.send('before', { to: bob.id })
  await expect.poll(() => ada.receipts.at(-1)?.state).toBe('handled')
  await Promise.all([ada.waypost.close(), bob.waypost.close()])

  await advance(335)

  for (const name of ['ada', 'eve']) {
    const sender = await open(name)
    await sender.mail.send(`from ${name}`, { to: bob.id })
    await sender.waypost.close()
  }

  const returned = await open('bob')
  await expect.poll(returned.messages).toEqual(['from ada', 'from eve'])
})
