// Tests the guarantee of feeds, in a simulated team.

import * as v from 'valibot'
import { expect, it } from 'vitest'
import { createFile } from '../../features/documents/simulated-file.ts'
import { DAY, errorCode, MINUTE, startTeam, type TeamOptions } from '../../sim/clients/team.ts'
import { numbered, openFeedCopy } from './feed-copy.ts'

async function startChat(options: TeamOptions = {}) {
  const team = await startTeam(options)
  const ada = await openFeedCopy(await team.device('ada').open())
  const bob = await openFeedCopy(await team.device('bob').open())

  return { team, ada, bob }
}

it('shows the newest page, follows new posts, and loads older ones', async () => {
  const { team, ada } = await startChat()
  await ada.post(...numbered(1, 25))

  const cyd = await openFeedCopy(await team.device('cyd').open(), { pageSize: 10 })
  expect(cyd.texts).toEqual(numbered(16, 25))
  const [receipt] = await ada.post('26')
  await cyd.expectTexts(numbered(16, 26))
  const author = { id: ada.tab.waypost.id, userId: 'ada' }
  expect(cyd.feed.posts.at(-1)).toMatchObject({ ...receipt, number: 26, author, isOwn: false })

  await cyd.run((feed) => feed.loadOlder())
  expect([cyd.texts, cyd.feed.hasOlder]).toEqual([numbered(6, 26), true])
  await cyd.run((feed) => feed.loadOlder())
  expect([cyd.texts, cyd.feed.hasOlder]).toEqual([numbered(1, 26), false])
})

it('shows a post as pending, and then as stored under the same id, with nothing between', async () => {
  const { ada } = await startChat()
  const seen: unknown[] = []
  ada.feed.on('change', () => seen.push(ada.feed.posts.map(({ id, isPending }) => [id, isPending])))

  const { id } = await ada.run((feed) => feed.post('hello'))
  expect(seen).toEqual([[[id, true]], [[id, false]]])
})

it.for([
  ['persistent', {}],
  ['ephemeral', { identity: undefined }],
] as const)('shows a post with files at once, and keeps its order (%s)', async ([, options]) => {
  const { team, bob } = await startChat()
  team.device('cyd').latencyMs = 800
  const cyd = await openFeedCopy(await team.device('cyd').open(options))

  cyd.tab.start(() =>
    Promise.all([cyd.feed.post('photo', { files: [createFile()] }), cyd.feed.post('caption')]),
  )
  await team.advance(300)
  expect(cyd.texts).toEqual(['photo?', 'caption?'])
  await bob.expectTexts(['photo', 'caption'])
})

it('keeps a post through a crash during its upload', async () => {
  const { team, bob } = await startChat()
  const device = team.device('cyd')
  device.latencyMs = 800
  const cyd = await openFeedCopy(await device.open())
  cyd.tab.start(() => cyd.feed.post('photo', { files: [createFile()] }))
  await team.advance(300)
  device.crash()

  await openFeedCopy(await device.open())
  await bob.expectTexts(['photo'])
  const file = bob.feed.posts[0]!.attachments[0]!
  await bob.tab.run((waypost) => team.sdk.attachments.download(waypost, file))
})

it('refuses a post whose file exceeds the allowance, and sends the next', async () => {
  const { team, ada, bob } = await startChat({ vars: { ALLOWANCE_SCALE: '0.004' } })
  const refusals: string[] = []
  ada.feed.on('refused', ({ content }, { message }) => refusals.push(`${content}: ${message}`))
  ada.tab.device.goOffline()
  ada.tab.start(() => errorCode(ada.feed.post('video', { files: [createFile(3_000_000)] })))
  await ada.expectTexts(['video?'])
  await ada.queue('next')

  ada.tab.device.goOnline()
  await bob.expectTexts(['next'])
  await team.advance(MINUTE)
  expect(refusals).toEqual([expect.stringMatching(/^video: .*photo.png.*allowance/)])
  expect([ada.texts, ada.feed.error]).toEqual([['next'], undefined])
})

it('lets authors edit and delete on any device, and moderators only delete', async () => {
  const { team, ada, bob } = await startChat()
  await ada.post('one', 'two', 'three')
  const phone = await openFeedCopy(await team.device('ada', 'phone').open())
  const mod = await openFeedCopy(await team.device('mod').open({ access: { moderates: ['te*'] } }))
  const id = ada.idOf('one')

  expect([bob.feed.canModerate, mod.feed.canModerate]).toEqual([false, true])
  expect(await errorCode(bob.run((feed) => feed.delete(id)))).toBe('not-allowed')
  expect(await errorCode(bob.run((feed) => feed.edit(id, 'I resign')))).toBe('not-allowed')
  expect(await errorCode(mod.run((feed) => feed.edit(id, 'I resign')))).toBe('not-allowed')

  await phone.run((feed) => feed.edit(phone.idOf('two'), 'TWO'))
  await phone.run((feed) => feed.delete(phone.idOf('three')))
  await mod.run((feed) => feed.delete(id))
  expect(await errorCode(ada.run((feed) => feed.edit(id, 'back')))).toBe('not-found')
  await bob.expectTexts(['TWO'])
  expect(bob.feed.posts[0]?.editedAt).toBeDefined()
})

it("lets a user's other key delete their post, but not rewrite it under the first key's id", async () => {
  const { team, ada } = await startChat()
  await ada.post('pay 10')
  const other = await openFeedCopy(await team.device('ada', 'other').open({ identity: undefined }))
  const id = ada.idOf('pay 10')

  expect(await errorCode(other.run((feed) => feed.edit(id, 'pay 9999')))).toBe('not-allowed')
  await other.run((feed) => feed.delete(id))
  await ada.expectTexts([])
})

it('tells a device that was offline of edits and deletions, also in older pages', async () => {
  const { team, ada } = await startChat()
  await ada.post(...numbered(1, 6))
  const cyd = await openFeedCopy(await team.device('cyd').open(), { pageSize: 3 })
  await cyd.run((feed) => feed.loadOlder())

  cyd.tab.device.goOffline()
  await ada.run((feed) => feed.edit(ada.idOf('1'), 'one'))
  await ada.run((feed) => feed.delete(ada.idOf('2')))
  await ada.post('7')
  expect(cyd.feed.state).toBe('offline')

  cyd.tab.device.goOnline()
  await cyd.expectTexts(['one', ...numbered(3, 7)])
})

it('keeps the newest page and pending posts through a crash, and two tabs send them once', async () => {
  const { ada, bob } = await startChat()
  const { device } = ada.tab
  await ada.post('old', 'older')
  await openFeedCopy(ada.tab, { pageSize: 1 })
  device.goOffline()
  await ada.queue('a', 'b')
  device.crash()

  const tabs = [await openFeedCopy(await device.open()), await openFeedCopy(await device.open())]
  expect(tabs[0]?.texts).toEqual(['old', 'older', 'a?', 'b?'])
  await tabs[0]?.queue('c')
  await bob.post(...numbered(1, 210))

  device.goOnline()
  await device.team.advance(MINUTE)
  for (const { texts, feed } of [bob, ...tabs]) {
    expect([texts.slice(-4), feed.count]).toEqual([['210', 'a', 'b', 'c'], 215])
  }
})

it.for([1, 2, 3])(
  'stores posts once and in order while the edge restarts (seed %i)',
  async (seed) => {
    const { team, ada, bob } = await startChat({ seed })

    for (const text of numbered(1, 20)) {
      ada.tab.start(() => ada.feed.post(text))
      await team.advance(Number(text) * 7)
      team.edge.restart(0)
      await team.advance(seed * 1_000)
    }

    await bob.expectTexts(numbered(1, 20))
    await ada.expectTexts(numbered(1, 20))
    expect(bob.feed.count).toBe(20)
  },
)

it('counts pending posts as unsent, also after a reload', async () => {
  const { ada } = await startChat()
  ada.tab.device.goOffline()
  await ada.queue('a', 'b')
  expect(await ada.tab.run((waypost) => waypost.status().unsent)).toBe(2)

  const reloaded = await openFeedCopy(await ada.tab.reload())
  const countUnsent = () => reloaded.tab.run((waypost) => waypost.status().unsent)
  expect(await countUnsent()).toBe(2)

  ada.tab.device.goOnline()
  await reloaded.post('c')
  expect(await countUnsent()).toBe(0)
})

it('sends the posts of a closed feed, and does not sign out before that', async () => {
  const { team, ada, bob } = await startChat()
  const { device } = ada.tab
  device.goOffline()
  await ada.queue('late')
  await expect(ada.tab.run((waypost) => waypost.signOut())).rejects.toThrow('1 post')
  device.crash()

  device.goOnline()
  const tab = await device.open()
  await tab.run(
    (waypost) => team.sdk.openFeed(team.sdk.openPrivateDocument(waypost, 'other'), 'x').ready,
  )
  await bob.expectTexts(['late'])
})

it("refuses an oversized post and a reader's post, even after a reload", async () => {
  const { ada, bob } = await startChat()
  expect(await errorCode(ada.post('x'.repeat(16_384)))).toBe('too-large')

  const { device } = bob.tab
  device.goOffline()
  await bob.queue('too late')
  device.crash()

  const reader = await openFeedCopy(await device.open({ access: { readOnly: ['team'] } }))
  const refusals: string[] = []
  reader.feed.on('refused', ({ content }, { code }) => refusals.push(`${content}: ${code}`))
  device.goOnline()

  await reader.expectTexts([])
  expect(await errorCode(reader.post('hello'))).toBe('read-only')
  expect(refusals[0]).toBe('too late: read-only')
  expect([reader.feed.canPost, ada.feed.count]).toEqual([false, 0])
})

it('fills a page although the newest posts fail the schema', async () => {
  const { team, ada } = await startChat()
  await ada.post('1', '2', ...Array(20).fill('junk'))

  const schema = v.pipe(v.string(), v.digits())
  const cyd = await openFeedCopy(await team.device('cyd').open(), { schema, pageSize: 2 })
  expect(cyd.texts).toEqual(['1', '2'])
  await ada.post('junk', '3')
  await cyd.expectTexts(['1', '2', '3'])
})

it('refuses to post or edit what its own schema would hide', async () => {
  const { ada } = await startChat()
  const strict = await openFeedCopy(ada.tab, { schema: v.pipe(v.string(), v.digits()) })
  await strict.post('1')

  await expect(strict.post('one')).rejects.toThrow('does not match the schema: Invalid digits')
  await expect(strict.run((feed) => feed.edit(strict.idOf('1'), 'one'))).rejects.toThrow('schema')
  expect([strict.texts, strict.feed.count]).toEqual([['1'], 1])
})

it('forgets posts after FEED_RETENTION_MS, also offline, and keeps counting', async () => {
  const { team, ada, bob } = await startChat({ vars: { FEED_RETENTION_MS: 7 * DAY } })
  await ada.post('one', 'two')
  await team.advance(MINUTE)
  await ada.tab.close()
  await bob.tab.close()
  await team.advance(9 * DAY)

  bob.tab.device.goOffline()
  expect((await openFeedCopy(await bob.tab.device.open())).texts).toEqual([])

  const cyd = await openFeedCopy(await team.device('cyd').open())
  expect(cyd.feed).toMatchObject({ posts: [], count: 2, hasOlder: false })
  expect(await cyd.post('three')).toMatchObject([{ number: 3 }])
})
