// Two users do a day's work with one release (`work`), and come back the next day to a later
// release (`expectWorkSurvived`). Both halves use only the public API, so they keep working when
// the code behind it changes.

import { join } from 'node:path'
import { expect, vi } from 'vitest'
import { attachments } from '../../../client/attachments.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openAgreement, verifyDecision } from '../../../client/features/agreement/index.ts'
import { openFeed } from '../../../client/features/documents/feeds/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { identitiesIn } from '../../../client/node.ts'
import { openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { secretOf, withOutage } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

/**
 * Stored data expires, and the edge's clock can only move forward. So the scenario takes place on
 * fixed dates in the distant future.
 */
const FIRST_DAY = new Date('2060-01-01T12:00Z')
const SECOND_DAY = new Date('2060-01-02T12:00Z')
const PASSPHRASE = 'the passphrase of an archived backup'

/** What an application would have remembered from the first day. */
export type Facts = Awaited<ReturnType<typeof work>>

/**
 * Starts a closed edge on the given date. The edge and the users' devices store everything in
 * `folder`.
 */
async function startDay(date: Date, folder: string) {
  const edge = await startCloudEdge({
    cloud: false,
    stateFolder: join(folder, 'edge'),
    vars: { TOKEN_SECRET, FEATURES: '*', AGREEMENT_ROOMS: 'board' },
  })

  await edge.advance(date.getTime() - Date.now())
  vi.useFakeTimers({ now: date, toFake: ['Date'], shouldAdvanceTime: true })

  const clients: ReadyWaypost[] = []
  return {
    async open(userId: string, device: string, options = withAccess({ userId })) {
      const identity = { name: userId, secret: () => secretOf(userId) }
      const waypost = await openClient(edge.url, {
        ...options,
        identity,
        directory: join(folder, device),
      })

      clients.push(waypost)
      return waypost
    },
    async [Symbol.asyncDispose]() {
      await Promise.all(clients.map((waypost) => waypost.close()))
      await edge.close()
      vi.useRealTimers()
    },
  }
}

function inboxOf(waypost: ReadyWaypost): unknown[] {
  const inbox: unknown[] = []
  waypost.channel('mail').on('message', (text) => void inbox.push(text))
  return inbox
}

export async function work(folder: string) {
  await using day = await startDay(FIRST_DAY, folder)
  const [ada, bob] = [await day.open('ada', 'ada-laptop'), await day.open('bob', 'bob-laptop')]

  const [room, bobsRoom] = [
    await ada.room('board', { presence: { name: 'Ada' } }).ready,
    await bob.room('board').ready,
  ]
  bobsRoom.channel('chat').on('message', (text) => text)
  await expect.poll(() => room.peers).toHaveLength(1)
  await room.channel('chat').request('Are you there?', { to: room.peers[0]! })
  await room.channel('chat').send('Welcome, everyone')

  const agreement = await openAgreement(room).ready
  const { proof } = await agreement.propose('chair', 'ada')

  const [news, bobsNews] = [await openTopic(ada, 'news').ready, await openTopic(bob, 'news').ready]
  const heard = new Promise((resolve) => bobsNews.on('message', resolve))
  await news.send('The board has a chair')
  await heard

  const notes = await openPrivateDocument(ada, 'notes').ready
  notes.doc.getText('body').insert(0, 'Agenda')
  const budget = await notes.attach(new File(['Budget'], 'budget.txt'))
  await notes.members.add({ userId: 'bob' }, 'write')
  await expect.poll(() => notes.saved).toBe('edge')
  await (await openFeed(notes, 'comments').ready).post('Stored')

  const dht = await openDht(ada).ready
  const cid = await dht.put(new TextEncoder().encode('Minutes'))
  await dht.publish('minutes', cid)

  // The first message starts a ratchet on both sides, and the second one is left in Bob's mailbox.
  await bob.close()
  await ada.channel('mail').send('first', { to: { userId: 'bob' } })

  const returned = await day.open('bob', 'bob-laptop')
  const inbox = inboxOf(returned)
  await expect.poll(() => inbox).toEqual(['first'])
  await returned.close()
  await ada.channel('mail').send('second', { to: { userId: 'bob' } })

  const backup = await identitiesIn(join(folder, 'ada-laptop')).export('ada', PASSPHRASE)
  const [adaId, agreementId, notesUrl] = [ada.id, agreement.id, notes.url]
  await ada.close()

  // This post is left pending on the device.
  const offline = await day.open('ada', 'ada-laptop', withOutage)
  const comments = await openFeed(openPrivateDocument(offline, 'notes'), 'comments').ready
  await expect(comments.post('Pending', { timeoutMs: 1_000 })).rejects.toThrow('did not finish')

  return { adaId, agreementId, notesUrl, budget, cid: String(cid), proof: [...proof], backup }
}

export async function expectWorkSurvived(folder: string, facts: Facts): Promise<void> {
  await using day = await startDay(SECOND_DAY, folder)

  // Without the edge, the identity and the document can only come from the device.
  const offline = await day.open('ada', 'ada-laptop', withOutage)
  expect(offline.id).toBe(facts.adaId)
  expect(String((await openPrivateDocument(offline, 'notes').ready).doc.getText('body'))).toBe(
    'Agenda',
  )
  const stored = await openFeed(openPrivateDocument(offline, 'notes'), 'comments').ready
  expect(stored.posts).toMatchObject([
    { content: 'Stored' },
    { content: 'Pending', isPending: true },
  ])
  await offline.close()

  const [ada, bob] = [await day.open('ada', 'ada-laptop'), await day.open('bob', 'bob-laptop')]
  const inbox = inboxOf(bob)
  await expect.poll(() => inbox).toEqual(['second'])
  await bob.close()
  await ada.channel('mail').send('third', { to: { userId: 'bob' } })

  const laterInbox = inboxOf(await day.open('bob', 'bob-laptop'))
  await expect.poll(() => laterInbox).toEqual(['third'])
  await openFeed(openPrivateDocument(ada, 'notes'), 'comments').post('New')
  await ada.close()

  // A new device has nothing stored and Ada is offline, so all of this comes from the edge.
  const phone = await day.open('bob', 'bob-phone')
  const notes = await openPrivateDocument(phone, facts.notesUrl).ready
  await expect.poll(() => String(notes.doc.getText('body'))).toBe('Agenda')
  expect(await (await attachments.download(phone, facts.budget)).text()).toBe('Budget')
  const { posts } = await openFeed(notes, 'comments').ready
  expect(posts.map(({ content }) => content)).toEqual(['Stored', 'Pending', 'New'])

  const dht = await openDht(phone).ready
  expect(String((await dht.resolve(facts.adaId, 'minutes')).value)).toBe(facts.cid)
  expect(new TextDecoder().decode(await dht.get(facts.cid))).toBe('Minutes')

  const agreement = await openAgreement(await phone.room('board').ready, { id: facts.agreementId })
    .ready
  await expect.poll(() => agreement.get('chair')?.value).toBe('ada')

  expect(await verifyDecision(Uint8Array.from(facts.proof), facts.agreementId)).toMatchObject({
    value: 'ada',
  })
  const restored = identitiesIn(join(folder, 'ada-restored'))
  await restored.import('ada', facts.backup, PASSPHRASE)
  expect(await restored.list()).toMatchObject([{ id: facts.adaId }])
}
