// Reaches each of Cloudflare's limits in real workerd while pages are open, and lifts it again.
// refused-writes.sim.test.ts covers long limits, and those that begin in the middle of a write.

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { attachments } from '../../../client/attachments.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { REFUSAL_CACHE_MS } from '../../../protocol/core/edge/allowance/payments.ts'
import { body, shows } from '../../features/documents/helpers.ts'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import { codeOf } from '../../support/clients/clients.ts'
import { deviceDirectory } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

/** A document repeats a refused edit after half a minute. */
const RECOVERY = { timeout: 60_000 }
/** This does not fit into the free space of a database's pages. */
const LARGE = 'x'.repeat(30_000)

async function openPage(url: string, identity: string) {
  const peer = await openMailPeer(url, { identity, directory: deviceDirectory(1) })
  const room = await peer.waypost.room('lobby').ready
  const topic = await openTopic(peer.waypost, 'news').ready
  const chat = room.channel('chat')
  const heard: unknown[] = []
  chat.on('message', (message) => void heard.push(message))
  topic.on('message', (message) => void heard.push(message))
  await hasMailbox(peer)

  return { ...peer, room, topic, chat, heard }
}

interface Scenario {
  readonly name: string
  readonly limits: Parameters<TestEdge['setLimits']>[0]
  readonly hibernates?: boolean
  /** False if the limit drops the frames of open sockets, or does not concern them. */
  readonly refusesFrames?: boolean
}

/** The spending limit for Durable Objects refuses all of SQL, but still delivers frames. */
const NO_SQL = { rowsRead: 0, rowsWritten: 0 }

const SCENARIOS: readonly Scenario[] = [
  { name: 'object requests', limits: { objectRequests: 0 }, refusesFrames: false },
  { name: 'written rows', limits: { rowsWritten: 0 }, hibernates: true },
  { name: 'storage', limits: { storedBytes: 0 } },
  { name: 'SQL, while objects are awake', limits: NO_SQL },
  { name: 'SQL, while objects hibernate', limits: NO_SQL, hibernates: true, refusesFrames: false },
  { name: 'Worker requests', limits: { workerRequests: 0 }, refusesFrames: false },
]

/** Resolves to a function that checks the recovery. */
async function reachAndLift({ name, limits, hibernates, refusesFrames = true }: Scenario) {
  const vars = { FEATURES: '*', AGREEMENT_ROOMS: '*' }
  const edge = await startCloudEdge({ vars, cloud: { latencyMs: 0, evictionsPerSecond: 0 } })
  onTestFinished(() => edge.close())

  const open = () => openPage(edge.url, crypto.randomUUID())
  const [ada, bob] = [await open(), await open()]
  const carol = await openMailPeer(edge.url, {
    identity: crypto.randomUUID(),
    directory: deviceDirectory(1),
  })
  await hasMailbox(carol)
  const dht = await openDht(ada.waypost).ready
  const agreement = await openAgreement(ada.room).ready
  const notes = await openPrivateDocument(ada.waypost, 'notes').ready
  const inviteUrl = await notes.members.invite('read')
  await ada.mail.send('before', { to: carol.id })
  await expect.poll(() => ada.receipts.length).toBe(2)

  const write = (text: string) =>
    Promise.all([
      codeOf(ada.mail.send(text + LARGE, { to: carol.id })),
      codeOf(dht.put(new TextEncoder().encode(text + LARGE))),
      codeOf(attachments.upload(ada.waypost, new Blob([LARGE]))),
    ])

  if (hibernates) {
    await edge.evict()
  }

  await edge.setLimits(limits)
  body(notes).insert(0, LARGE)
  const chatting = codeOf(ada.chat.send('during'))
  const overSockets = Promise.all([codeOf(notes.sync()), codeOf(agreement.propose('a', 1))])
  expect.soft(await write('during'), name).toEqual(['quota', 'quota', 'quota'])

  if (refusesFrames) {
    expect.soft(await overSockets, name).toEqual(['quota', 'quota'])
  }

  await edge.setLimits({})

  // The edge repeats each payer's last refusal for a while, even though the limit has been lifted.
  const refusalsForgotten = sleep(REFUSAL_CACHE_MS)

  return async () => {
    await refusalsForgotten
    await expect.poll(() => notes.saved, { ...RECOVERY, message: name }).toBe('edge')
    expect.soft(await write('after'), name).toEqual(['none', 'none', 'none'])
    expect
      .soft(await codeOf(agreement.propose('b', 2, { timeoutMs: RECOVERY.timeout })), name)
      .toBe('none')

    // A broadcast whose frame was dropped times out, and may then arrive or not.
    const confirmed = (await chatting) === 'none' ? ['during'] : []
    await ada.chat.send('after')
    await ada.topic.send('news')
    await expect
      .poll(() => bob.heard, { message: name })
      .toEqual(expect.arrayContaining([...confirmed, 'after', 'news']))
    await expect
      .poll(carol.messages, { ...RECOVERY, message: name })
      .toEqual(['before', `after${LARGE}`])

    await ada.waypost.close()
    await edge.evict()
    await shows(await openPrivateDocument(bob.waypost, inviteUrl).ready, LARGE)
    await Promise.all([bob.waypost.close(), carol.waypost.close()])
  }
}

it('fails calls with `quota` at each limit, and recovers without a loss', {
  timeout: 360_000,
}, async () => {
  // Each limit has its own edge, so that all pages wait for their retries at the same time.
  const checks: (() => Promise<void>)[] = []
  for (const scenario of SCENARIOS) {
    checks.push(await reachAndLift(scenario))
  }

  for (const expectRecovery of checks) {
    await expectRecovery()
  }
})
