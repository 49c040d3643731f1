// Tests feeds against hostile members, lost answers and restored backups, and checks what the edge
// and the devices keep. These tests see the frames and the rows.

import { expect, it } from 'vitest'
import { decode, encode } from '../../../../protocol/core/base/formats/codec.ts'
import {
  ANCHOR_REACH,
  FEED_READ,
  FEED_WRITE,
  type FeedWrite,
  NEWEST,
  SEALED_POST,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import {
  documentFrame,
  parseDocumentFrame,
} from '../../../../protocol/features/documents/frames.ts'
import { type FeedCopy, numbered, openFeedCopy } from '../../../contract/documents/feed-copy.ts'
import { type DocumentCopy, openCopy } from '../../../sim/clients/document-copy.ts'
import { DAY, errorCode, MINUTE, startTeam } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { frameKind, Scene, type SceneOptions, startScene } from '../scene.ts'
import { createFile } from '../simulated-file.ts'

const openChat = ({ tab, document }: DocumentCopy, options = {}) =>
  openFeedCopy(tab, { document, ...options })

async function startChat(options?: SceneOptions) {
  const { scene, team, log } = await startScene(options)
  const ada = await openChat(scene.admin)
  const bobsCopy = await scene.admit('bob', 'write')
  const bob = await openChat(bobsCopy)

  const listRows = () =>
    [...log.backUp()]
      .filter(([key]) => key.startsWith('post/'))
      .map(([, row]) => decode(SEALED_POST, row as Uint8Array))

  /** Changes these fields of the member's writes, as a modified client could. */
  const forge = (member: FeedCopy, fields: object) => {
    scene.wire(member).toEdge = (bytes, pass) => {
      const { kind, payload } = parseDocumentFrame(bytes)!
      const write = kind === 'writeFeed' && { ...decode(FEED_WRITE, payload), ...fields }
      pass(write ? documentFrame(kind, 0, encode(FEED_WRITE, write as FeedWrite)) : bytes)
    }
  }

  /** Has the edge store a post, and cuts its sender off before that hears of it. */
  const postUnconfirmed = async (member: FeedCopy, text: string) => {
    const wire = scene.wire(member)
    wire.toClient = () => {}
    await member.queue(text)
    wire.cut()
    wire.toClient = undefined

    return wire
  }

  return { scene, team, log, ada, bob, bobsCopy, listRows, forge, postUnconfirmed }
}

it("shows no copy of another's ciphertext, and stores no post under another's name", async () => {
  const { ada, bob, listRows, forge } = await startChat()
  await ada.post('mine')
  const { tag, sealed, author } = listRows()[0]!

  forge(bob, { tag, sealed })
  await bob.post('replaced by the copy')
  forge(bob, { author })
  await bob.queue('I resign')

  await ada.post('next')
  expect(ada.texts).toEqual(['mine', 'next'])
  expect(listRows().map(({ author }) => author.userId)).toEqual(['ada', 'bob', 'ada'])
})

it("takes no post from a stranger who has a member's key, on an edge without logins", async () => {
  const scene = await Scene.start({ vars: { TOKEN_SECRET: undefined, BACKEND_SECRET: undefined } })
  const copy = await openCopy(await scene.openTab('ada', { token: undefined }), 'notes')
  scene.id = copy.document.id
  const ada = await openChat(copy)
  await ada.post('mine')

  const tab = await scene.openTab('puppet', { token: undefined })
  const puppet = await HostileClient.open(scene, tab, await scene.keysOf(ada.tab))
  const name = { feed: 'chat', tag: 'A'.repeat(12), author: { id: tab.waypost.id, userId: '' } }
  const content = { fileIds: [], epoch: 0, sealed: new Uint8Array(40) }
  const post = encode(FEED_WRITE, { kind: 'post', ...name, ...content, anchor: 1, ageMs: 0 })

  expect(await puppet.request(documentFrame('writeFeed', 0, post))).toBe('stale')
  expect(await ada.post('next')).toMatchObject([{ number: 2 }])
})

it('stores a pending post although another member has taken its tag', async () => {
  const { scene, ada, bob, forge } = await startChat()
  scene.wire(ada).cut()
  await scene.team.until(() => ada.feed.state === 'offline')
  await ada.queue('mine')
  forge(bob, { tag: ada.idOf('mine').split('.')[0] })
  await bob.post('squatter')

  scene.wire(ada).mend()
  await ada.expectTexts(['mine'])
})

it('lets a moderator see and delete a post that reuses the id of a deleted one', async () => {
  const { ada, bob, listRows, forge } = await startChat()
  await bob.post('spam')
  const { tag, sealed } = listRows()[0]!
  await bob.run((feed) => feed.delete(bob.idOf('spam')))
  await ada.expectTexts([])

  forge(bob, { tag, sealed })
  await bob.post('replaced by the copy')
  await ada.expectTexts(['spam'])
  await ada.run((feed) => feed.delete(ada.idOf('spam')))
  expect(ada.texts).toEqual([])
})

it('hides a post to which the edge has given another author', async () => {
  const { log, ada, bob, listRows } = await startChat()
  await bob.post('I resign', 'honest')
  await ada.expectTexts(['I resign', 'honest'])

  const post = listRows()[0]!
  const row = encode(SEALED_POST, { ...post, author: { ...post.author, userId: 'ada' } })
  log.restore(new Map(log.backUp()).set('post/chat/0000000001', row))
  await ada.expectTexts(['honest'])
})

it('does not repeat an unconfirmed post that was deleted long ago, under other keys', async () => {
  const { scene, team, ada, bob, postUnconfirmed } = await startChat()
  const wire = await postUnconfirmed(bob, 'spam')
  await ada.run((feed) => feed.delete(ada.idOf('spam')))
  await scene.remove(await scene.admit('cyd', 'write'))
  await ada.post(...numbered(2, ANCHOR_REACH + 10))

  wire.mend()
  await team.advance(MINUTE)
  expect(bob.texts).toEqual(numbered(ANCHOR_REACH - 39, ANCHOR_REACH + 10))
  expect(ada.feed.count).toBe(ANCHOR_REACH + 10)
})

it('does not repeat a post that another tab has sent under a later anchor', async () => {
  const { scene, team, ada, bob } = await startChat()
  scene.wire(bob).cut()
  await scene.team.until(() => bob.feed.state === 'offline')
  await bob.queue('once')
  bob.tab.page.suspend()
  await ada.post(...numbered(1, ANCHOR_REACH + 10))

  scene.wire(bob).mend()
  await openChat(await scene.open('bob'))
  await team.until(() => ada.texts.includes('once'))
  bob.tab.page.resume()
  await team.advance(MINUTE)
  expect([bob.texts.at(-1), ada.feed.count]).toEqual(['once', ANCHOR_REACH + 11])
})

it('finds the post that another tab has sent, although the clock has been set back', async () => {
  const { scene, team, ada, bob } = await startChat()
  scene.wire(bob).cut()
  await scene.team.until(() => bob.feed.state === 'offline')
  const receipt = {}
  bob.tab.start(async () => Object.assign(receipt, await bob.feed.post('once')))
  await team.advance(1_000)
  bob.tab.page.suspend()

  scene.wire(bob).mend()
  await openChat(await scene.open('bob'))
  await ada.expectTexts(['once'])
  await ada.post(...numbered(1, 60))
  bob.tab.page.dateErrorMs = -MINUTE
  bob.tab.page.resume()
  await team.advance(MINUTE)

  expect(receipt).toMatchObject({ number: 1 })
})

it.for([0, 60])(
  'does not repeat a post that another tab has sent after a restore, before %i others',
  async (laterCount) => {
    const { scene, team, log, ada, bob } = await startChat()
    await ada.post('kept')
    const backup = log.backUp()
    await bob.post(...numbered(1, 30))
    scene.wire(bob).cut()
    await scene.team.until(() => bob.feed.state === 'offline')

    const receipt = {}
    bob.tab.start(async () => Object.assign(receipt, await bob.feed.post('once')))
    await team.advance(1_000)
    bob.tab.page.suspend()
    log.restore(backup)

    scene.wire(bob).mend()
    await openChat(await scene.open('bob'))
    await ada.expectTexts(['kept', 'once'])
    await ada.post(...numbered(1, laterCount))
    bob.tab.page.resume()
    await team.advance(MINUTE)

    expect([ada.feed.count, receipt]).toMatchObject([2 + laterCount, { number: 2 }])
  },
)

it('lets a newcomer read across many changes of keys', async () => {
  const { scene, ada, bob } = await startChat()
  for (const text of numbered(1, 6)) {
    const guest = await scene.admit(`guest-${text}`, 'write')
    bob.tab.start(() => bob.feed.post(text), 40 * Number(text))
    await scene.remove(guest)
  }

  await ada.expectTexts(numbered(1, 6))
  expect((await openChat(await scene.admit('cyd', 'read'))).texts).toEqual(numbered(1, 6))
})

it('neither serves nor obeys a removed member that keeps its socket, and takes no old keys', async () => {
  const { scene, team, ada, bob, listRows, forge } = await startChat()
  const wire = scene.wire(bob)
  let send = (_frame: Uint8Array) => {}
  wire.toEdge = (frame, pass) => {
    send = pass
    pass(frame)
  }
  await bob.post('before')

  const received: Uint8Array[] = []
  wire.toClient = (frame) => received.push(frame)
  await scene.remove(bob)
  await ada.post('secret')
  const { tag, number } = listRows()[0]!
  send(documentFrame('readFeed', 0, encode(FEED_READ, { feed: 'chat', before: NEWEST, limit: 9 })))
  send(
    documentFrame(
      'writeFeed',
      0,
      encode(FEED_WRITE, { kind: 'delete', feed: 'chat', tag, number }),
    ),
  )
  await team.advance(1_000)

  const answers = received.filter((frame) => ['result', 'feedNews'].includes(frameKind(frame)!))
  expect(answers.map((frame) => parseDocumentFrame(frame)?.payload.length)).toEqual([0, 0])

  forge(ada, { epoch: 0 })
  await ada.queue('readable')
  expect(ada.texts).toEqual(['before', 'secret', 'readable?'])
})

it('follows an edge that was restored from a backup', async () => {
  const { scene, log, ada, bob } = await startChat()
  await bob.post('kept')
  const backup = log.backUp()
  await bob.post('lost', 'lost too')
  scene.wire(bob).cut()
  await scene.team.until(() => bob.feed.state === 'offline')
  await bob.queue('pending')

  log.restore(backup)
  scene.wire(bob).mend()
  await ada.expectTexts(['kept', 'pending'])
  await bob.expectTexts(['kept', 'pending'])
})

it('counts posts without downloading them', async () => {
  const { scene, team, ada } = await startChat()
  const cyd = await scene.admit('cyd', 'read')
  await ada.post('x'.repeat(5_000))

  let bytes = 0
  scene.wire(cyd).toClient = (frame, pass) => {
    bytes += frame.length
    pass(frame)
  }
  const badge = await openChat(cyd, { pageSize: 0 })
  await ada.post('x'.repeat(5_000))

  await team.until(() => badge.feed.count === 2)
  expect(bytes).toBeLessThan(1_000)
})

it('stops after about a megabyte of junk', async () => {
  const { scene, bob, forge } = await startChat()
  forge(bob, { sealed: new Uint8Array(16_384) })
  await bob.post(...numbered(1, 120))
  const cyd = await scene.admit('cyd', 'read')

  let bytes = 0
  scene.wire(cyd).toClient = (frame, pass) => {
    bytes += frame.length
    pass(frame)
  }

  expect((await openChat(cyd)).feed.hasOlder).toBe(true)
  expect(bytes).toBeLessThan(1_100_000)
})

it('keeps a file for as long as its post, whatever another writer does', async () => {
  const { team, ada, bob, bobsCopy, forge } = await startChat()
  ada.tab.device.goOffline()
  ada.tab.start(() => ada.feed.post('photo', { files: [createFile()] }))
  await ada.expectTexts(['photo?'])
  ada.tab.device.goOnline()
  await bob.expectTexts(['photo'])

  const file = bob.feed.posts[0]!.attachments[0]!
  const download = () =>
    errorCode(bob.tab.run((waypost) => team.sdk.attachments.download(waypost, file)))
  expect(await download()).toBe('none')

  expect(await errorCode(bobsCopy.run((document) => document.detach(file)))).toBe('not-allowed')
  forge(bob, { fileIds: [file.id] })
  expect(await errorCode(bob.post('thief'))).toBe('rejected')
  await ada.run((feed) => feed.edit(ada.idOf('photo'), 'edited'))
  await team.advance(MINUTE)
  expect([await download(), bob.feed.posts[0]?.attachments]).toEqual(['none', [file]])

  await ada.run((feed) => feed.delete(ada.idOf('edited')))
  await team.advance(MINUTE)
  expect(await download()).toBe('not-found')
})

it("lets no post take another member's attachment, even after restoring it", async () => {
  const { scene, bob, bobsCopy, forge } = await startChat()
  const file = await scene.admin.run((document) => document.attach(createFile()))
  forge(bob, { fileIds: [file.id] })
  expect(await errorCode(bob.post('thief'))).toBe('rejected')

  await bobsCopy.run((document) => document.detach(file))
  await bobsCopy.run((document) => document.attach(file))
  expect(await errorCode(bob.post('thief'))).toBe('rejected')
  await scene.admin.run((document) => document.detach(file))
})

it('shows only the files that a post owns, with harmless names and types', async () => {
  const { ada, bob, forge } = await startChat()
  const labels = { name: { value: '../a\u202Efdp.exe' }, type: { value: 'text/html' } }
  const files = [Object.defineProperties(createFile(), labels)]
  await bob.run((feed) => feed.post('owned', { files }))
  forge(bob, { fileIds: [] })
  await bob.run((feed) => feed.post('not owned', { files }))
  await ada.post('last')

  expect(ada.feed.posts.map(({ attachments }) => attachments)).toMatchObject([
    [{ name: '.._a_fdp.exe', type: 'application/octet-stream' }],
    [],
  ])
})

it('erases expired posts with their files, and a late repeat does not bring one back', async () => {
  const { team, log, ada, bob, listRows, postUnconfirmed } = await startChat({
    vars: { FEED_RETENTION_MS: DAY },
  })
  const wire = await postUnconfirmed(bob, 'unconfirmed')
  await ada.run((feed) => feed.post('photo', { files: [createFile()] }))
  ada.tab.crash()
  bob.tab.device.sleep(3 * DAY)
  await team.advance(3 * DAY)

  wire.mend()
  await bob.expectTexts([])
  expect(listRows()).toMatchObject([
    { number: 2, author: { userId: '' }, sealed: new Uint8Array() },
  ])
  expect([...log.backUp().keys()].filter((key) => /^(released-)?attachment/.test(key))).toEqual([])
})

it('erases a long feed with its document, at the edge and on devices', async () => {
  const { scene, team, log, ada, bob, listRows } = await startChat()
  await ada.post('one')
  const rows = new Map(log.backUp())
  for (const name of numbered(1, 2_100)) {
    rows.set(`post/${name}/0000000001`, rows.get('post/chat/0000000001'))
  }
  log.restore(rows)
  scene.wire(bob).cut()
  await scene.team.until(() => bob.feed.state === 'offline')
  await bob.queue('pending')

  const listKeys = async () =>
    [...(await scene.listStoredRows(bob.tab)).keys()].filter((key) => /^(feeds|posts)/.test(key))
  expect(await listKeys()).toHaveLength(2)
  ada.feed.on('state', () => {})
  bob.feed.on('state', () => {})
  await scene.admin.run((document) => document.delete())
  scene.wire(bob).mend()
  await team.advance(MINUTE)
  expect([bob.feed.error?.code, await listKeys()]).toEqual(['deleted', []])

  ada.tab.crash()
  bob.tab.crash()
  await team.advance(8 * DAY)
  expect(listRows()).toHaveLength(0)
})

it('charges the allowance, and keeps a post pending until that is renewed', async () => {
  const { team, bob } = await startChat({ vars: { ALLOWANCE_SCALE: '0.01' } })
  for (let round = 0; round < 100 && bob.feed.error === undefined; round++) {
    await bob.queue(...Array(10).fill('x'.repeat(16_000)))
  }
  expect(bob.feed.error?.code).toBe('quota')

  bob.tab.device.sleep(DAY)
  team.device('ada').crash()
  await team.advance(DAY + 2 * MINUTE)
  expect(bob.feed.error).toBeUndefined()
  expect(bob.feed.posts.filter(({ isPending }) => isPending)).toHaveLength(0)
})

it('finishes a post whose feed closes while its file is uploading', async () => {
  const team = await startTeam()
  team.device('ada').latencyMs = 800
  const ada = await openFeedCopy(await team.device('ada').open())
  const bob = await openFeedCopy(await team.device('bob').open())

  ada.tab.start(() => errorCode(ada.feed.post('photo', { files: [createFile(), createFile()] })))
  await team.advance(100)
  await ada.run((feed) => feed.close())
  await bob.expectTexts(['photo'])
})
