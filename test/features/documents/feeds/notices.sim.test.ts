// Tests how the list of documents follows the posts of conversations that are not open.

import { expect, it } from 'vitest'
import type { ListedDocument } from '../../../../client/features/documents/index.ts'
import type { AccountState } from '../../../../protocol/core/edge/allowance/account.ts'
import { ADVANCE_MAX } from '../../../../protocol/core/edge/allowance/limits.ts'
import {
  chooseNoticeToDrop,
  NOTIFIED_MEMBERS_MAX,
} from '../../../../protocol/features/documents/feeds/notices.ts'
import { openFeedCopy } from '../../../contract/documents/feed-copy.ts'
import { openCopy } from '../../../sim/clients/document-copy.ts'
import { FakeResponse } from '../../../sim/clients/platform/http.ts'
import { SECOND, startTeam, type Tab, type Team } from '../../../sim/clients/team.ts'

async function startConversation() {
  const team = await startTeam()
  const [ada, bob] = [await team.device('ada').open(), await team.device('bob').open()]
  await team.advance(SECOND)

  const shared = await openCopy(ada, 'dm/bob')
  const add = (userId: string) => shared.run(({ members }) => members.add({ userId }, 'write'))
  await add('bob')
  const chat = await openFeedCopy(ada, { document: shared.document })

  return { team, ada, bob, shared, chat, add }
}

function listRows<Row>(team: Team, prefix: string): Row[] {
  const objects = [...team.edge.objects.values()]
  return objects.flatMap(({ storage }) =>
    [...storage.kv.list({ prefix })].map(([, row]) => row as Row),
  )
}

/** Returns a function that reads the newest post of the tab's only listed document. */
async function watchNewestPost(tab: Tab) {
  let list: readonly ListedDocument[] = []
  const { team } = tab.device
  await tab.run((waypost) => team.sdk.watchDocuments(waypost, (documents) => (list = documents)))
  await team.advance(SECOND)

  return () => list[0]?.newestPost
}

it("shows another user's new post in the list within a second", async () => {
  const { team, bob, chat } = await startConversation()
  const newestPost = await watchNewestPost(bob)

  await chat.post('Hello', 'Lunch?')
  await team.advance(SECOND)

  expect(newestPost()).toMatchObject({ feed: 'chat', number: 2 })
})

it('shows it on a device that the user has never used', async () => {
  const { team, chat } = await startConversation()
  await chat.post('Hello')

  const newestPost = await watchNewestPost(await team.device('bob', 'phone').open())

  expect(newestPost()?.number).toBe(1)
})

it('still shows it after a reload without a connection', async () => {
  const { bob, chat } = await startConversation()
  await chat.post('Hello')
  await watchNewestPost(bob)

  bob.device.goOffline()
  const newestPost = await watchNewestPost(await bob.reload())

  expect(newestPost()?.number).toBe(1)
})

it("leaves out the user's own posts", async () => {
  const { ada, chat } = await startConversation()
  await chat.post('Hello')

  expect((await watchNewestPost(ada))()).toBeUndefined()
})

it('does not take the edit of an older post for the newest', async () => {
  const { bob, chat } = await startConversation()
  await chat.post('Helo', 'Lunch?')
  const putsBefore = bob.device.team.edge.total('rowsWritten', 'DOCUMENT_LOGS')

  await chat.run((feed) => feed.edit(chat.idOf('Helo'), 'Hello'))

  expect(bob.device.team.edge.total('rowsWritten', 'DOCUMENT_LOGS') - putsBefore).toBe(1)
  expect((await watchNewestPost(bob))()?.number).toBe(2)
})

it('tells a removed member nothing more', async () => {
  const { team, bob, shared, chat } = await startConversation()
  await chat.post('Hello')
  await (await openCopy(bob, shared.document.url)).run((document) => document.close())
  const newestPost = await watchNewestPost(bob)

  await shared.run(({ members }) => members.remove({ userId: 'bob' }))
  await chat.post('He has gone')
  await team.advance(SECOND)

  expect(newestPost()?.number).toBe(1)
})

it("ignores the posts that a removed member makes in a copy, stored as a room's document", async () => {
  const { team, ada, bob, shared } = await startConversation()
  const newestPost = await watchNewestPost(ada)
  const copy = await openCopy(bob, shared.document.url)
  await copy.close()
  await shared.run(({ members }) => members.remove({ userId: 'bob' }))

  bob.page.intercept = (request, forward) => {
    const isSocket = /documents\/[\w-]+\?/.test(request.url)
    Object.assign(request, { url: isSocket ? `${request.url}&room=team` : request.url })
    return forward()
  }
  const { document } = await openCopy(bob, shared.document.url)
  await (await openFeedCopy(bob, { document })).post('You are fired')
  await team.advance(SECOND)

  expect(newestPost()).toBeUndefined()
})

it('sends no notices in a document with many members', async () => {
  const { team, bob, chat, add } = await startConversation()
  const addNext = async (index: number) => {
    await team.device(`user-${index}`).open()
    await team.advance(SECOND)
    await add(`user-${index}`)
  }

  for (let index = 2; index < NOTIFIED_MEMBERS_MAX; index++) {
    await addNext(index)
  }
  await chat.post('To a small group')
  await addNext(NOTIFIED_MEMBERS_MAX)
  await chat.post('To a large one')

  expect((await watchNewestPost(bob))()?.number).toBe(1)
})

it('goes on while the document has an invitation link', async () => {
  const { bob, shared, chat } = await startConversation()
  await shared.run(({ members }) => members.invite('read'))

  await chat.post('Hello')

  expect((await watchNewestPost(bob))()?.number).toBe(1)
})

it('charges the author a row for each notice', async () => {
  const { team, shared, chat } = await startConversation()
  const postCount = 300
  const countRows = () =>
    listRows<AccountState>(team, 'account/').reduce((sum, { used }) => sum + used.rows, 0)
  const postMany = async () => {
    const rowsBefore = countRows()
    await chat.post(...Array.from({ length: postCount }, String))
    return countRows() - rowsBefore
  }

  const withBob = await postMany()
  await shared.run(({ members }) => members.remove({ userId: 'bob' }))
  const alone = await postMany()

  // The ledger pays in advance, so it is exact only to that amount.
  expect(withBob - alone).toBeGreaterThan(postCount - 2 * ADVANCE_MAX.rows)
})

it('stores nothing for a member who has neither a list nor the share', async () => {
  const { team, ada, chat, add } = await startConversation()
  await team.device('cy').open({ features: [] })
  await team.advance(SECOND)
  ada.page.intercept = async (request, forward) =>
    request.url.includes('/shares/') ? new FakeResponse('{}') : forward()
  await add('cy')

  await chat.post('Hello')
  await team.advance(SECOND)

  expect(listRows(team, 'notice/')).toHaveLength(1)
})

it('drops the oldest notice of the author who has the most', () => {
  const notice = (author: string, postedAtMs: number) => ({
    author,
    postedAtMs,
    document: '',
    feed: 'chat',
    number: 1,
  })

  const notices = [notice('ada', 1), notice('eve', 3), notice('eve', 2)]
  expect(chooseNoticeToDrop(notices)).toEqual(notice('eve', 2))
})
