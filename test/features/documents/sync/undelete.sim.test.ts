// Tests undoing the deletion of a document, and the erasure that ends that possibility.

import { beforeEach, expect, it } from 'vitest'
import { listNames, openCopy, SETTLE_MS } from '../../../sim/clients/document-copy.ts'
import { DAY, errorCode, startTeam, type Tab, type Team } from '../../../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const open = (userId: string, device?: string) => team.device(userId, device).open()

const undelete = (tab: Tab, nameOrUrl: string) =>
  tab.run((waypost) => team.sdk.undeleteDocument(waypost, nameOrUrl))

async function deletedNames(tab: Tab) {
  await team.advance(SETTLE_MS)
  const listed = await tab.run((waypost) => team.sdk.listDocuments(waypost, { deleted: true }))
  return listed.map(({ name }) => name)
}

/** Lets Ada delete a board that she has shared with Bob, and then lets days pass. */
async function deleteBoard(days: number, text = 'plan') {
  const [ada, bob] = [await open('ada'), await open('bob')]
  const board = await openCopy(ada, 'board')
  await board.append(text)
  const copy = await openCopy(bob, await board.run(({ members }) => members.invite('write')))

  await board.run((document) => document.delete())
  await copy.expectClosed('deleted')

  for (const tab of [ada, bob]) {
    expect(await deletedNames(tab)).toEqual(['board'])
    await tab.close()
  }

  await team.advance(days * DAY)
  return board.url
}

it('an admin brings a document back on another device, with its name and for its members', async () => {
  const url = await deleteBoard(6)
  const [phone, bob] = [await open('ada', 'phone'), await open('bob')]
  expect([await listNames(phone), await deletedNames(phone)]).toEqual([[], ['board']])
  expect(await errorCode(undelete(bob, url))).toBe('not-allowed')

  await undelete(phone, url)
  const laptop = await open('ada')
  for (const tab of [phone, laptop, bob]) {
    expect([await listNames(tab), await deletedNames(tab)], tab.page.name).toEqual([['board'], []])
    await tab.close()
  }

  // The week after which the edge would have erased the document ends meanwhile.
  await team.advance(2 * DAY)
  const copy = await openCopy(await open('bob'), url)
  await copy.append(' B')
  await (await openCopy(await open('ada'), 'board')).expectText('plan B')
})

it('the edge erases the content after a week, without being visited', async () => {
  const text = 'x'.repeat(100_000)
  const url = await deleteBoard(6, text)
  const before = team.edge.total('bytes', 'DOCUMENT_LOGS')

  await team.advance(DAY)
  expect(before - team.edge.total('bytes', 'DOCUMENT_LOGS')).toBeGreaterThan(text.length)

  const ada = await open('ada')
  expect(await errorCode(undelete(ada, url))).toBe('deleted')
  expect(await deletedNames(ada)).toEqual([])
})

it('each deletion begins a new week', async () => {
  const url = await deleteBoard(6)
  const ada = await open('ada')
  await undelete(ada, 'board')
  await (await openCopy(ada, url)).run((document) => document.delete())
  await ada.close()

  await team.advance(6 * DAY)
  const again = await open('ada')
  await undelete(again, 'board')
  await (await openCopy(again, 'board')).expectText('plan')
})

it("the edge refuses to delete a user's list of documents", async () => {
  const ada = await open('ada')
  await (await openCopy(ada, 'board')).append('plan')
  await listNames(ada)

  const url = await ada.run(async (waypost) => {
    const host = team.sdk.getFeatureHost(waypost, 'documents')
    const { id } = await team.sdk.derivePrivateAccess(host, 'catalogue')
    return team.sdk.formatUrl({ id })
  })

  const catalogue = await openCopy(ada, url)
  expect(await errorCode(catalogue.run((document) => document.delete()))).toBe('not-allowed')
})
