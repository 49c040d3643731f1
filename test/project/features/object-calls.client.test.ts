// Guards two properties of calls to Durable Objects that cost nothing locally. At Cloudflare, each
// sequential call may take 100 ms, and calls that nest more than 16 deep fail.

import { expect, it } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { openDocument } from '../../../client/features/documents/index.ts'
import { createBackend } from '../../../client/features/server/index.ts'
import { subscribe } from '../../features/topics/subscribers.ts'
import { openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { newUser, openUser } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

async function lastRequest(edge: TestEdge, pathEnd: string) {
  const request = (await edge.requests()).findLast(({ path }) => path.endsWith(pathEnd))
  expect(request?.status).toBe(200)

  return request ?? { chain: [], calls: [] }
}

it('keeps the sequential calls of a first login and a first document few, even in new isolates', async () => {
  // With this latency, parallel calls overlap even on a busy machine.
  await using edge = await startCloudEdge({
    vars: { TOKEN_SECRET },
    cloud: { requestsPerIsolate: 1, latencyMs: 200 },
  })

  const ada = await openUser(edge.url, newUser('ada'))
  const login = await lastRequest(edge, '/users/me')
  expect(login.chain.length, login.chain.join(' > ')).toBeLessThanOrEqual(4)
  expect(login.calls.filter((call) => call.endsWith('.userState'))).toHaveLength(1)

  // We measure ten. The backend opens its mailbox at the same time, and a call that happens to
  // start after one of those has finished counts as having waited for it.
  await (await openDocument(ada.room('first')).ready).sync()
  const { chain, calls } = await lastRequest(edge, '/first/document')
  expect(chain.length, chain.join(' > ')).toBeLessThanOrEqual(12)
  expect(calls.filter((call) => call === 'BackendMember.run')).toHaveLength(1)
})

it('keeps calls shallow in a tree of relays, through messages, hibernation and revocations', async () => {
  await using edge = await startCloudEdge({
    vars: { TOKEN_SECRET, TEST_TOPIC_SOCKETS_MAX: 2 },
    cloud: { latencyMs: 2, evictionsPerSecond: 10, plan: 'paid' },
  })
  const backend = createBackend({ TOKEN_SECRET }, { edge: edge.url })

  // The root takes two subscribers and its six children two each, so the last go a level deeper.
  const subscribers: Awaited<ReturnType<typeof subscribe>>[] = []
  for (let number = 0; number < 16; number++) {
    subscribers.push(
      await subscribe(edge.url, 'news', {}, withAccess({ userId: `user-${number}` })),
    )
  }

  const member = await openClient(edge.url, withAccess({ userId: 'user-0' }))
  await (await openDocument(await member.room('board').ready).ready).sync()

  // Twelve rounds are more than objects that call each other survive at Cloudflare.
  for (let round = 0; round < 12; round++) {
    const senders = subscribers.filter((_, number) => number % 4 === round % 4)
    await Promise.all(senders.map(({ topic }) => topic.send(round)))
    await backend.revoke(`user-${round % 2 === 0 ? 0 : 15}`)

    for (const subscriber of subscribers) {
      const expected = senders.filter((sender) => sender !== subscriber).length
      const countReceived = () => subscriber.messages.filter((value) => value === round).length
      await expect.poll(countReceived).toBe(expected)
    }
  }

  // Each round reaches at least seven other relays.
  expect((await edge.meters()).by.calls['TopicRelay.relay']).toBeGreaterThanOrEqual(12 * 7)

  // We measure four or five. It varies with the event during which a relay first uses a stub.
  const deepest = await edge.deepestCall()
  expect(deepest.length, deepest.join(' > ')).toBeLessThanOrEqual(10)
})
