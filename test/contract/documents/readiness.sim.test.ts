// Tests when a document is ready, and that a room's document uses the room's links, with whole
// clients in virtual time. The simulator has no server that could supply a room's key, so
// documents.client.test.ts covers that kind of access.

import { beforeEach, expect, it } from 'vitest'
import type { SharedDocument } from '../../../client/features/documents/index.ts'
import type { Waypost } from '../../../client/index.ts'
import { openCopy, openRoomCopy } from '../../sim/clients/document-copy.ts'
import { HOUR, MINUTE, SECOND, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const openBoard = (waypost: Waypost) =>
  team.sdk.openDocument(waypost.room('board', { password: 'secret' }))
const openNotes = (waypost: Waypost) => team.sdk.openPrivateDocument(waypost, 'notes')
const titleOf = ({ doc }: SharedDocument) => doc.getMap('page').get('title')

/** Like an editor's binding, this writes its default if the document is empty. */
function visit(tab: Tab, open: (waypost: Waypost) => SharedDocument, title: string) {
  return tab.run(async (waypost) => {
    const document = await open(waypost).ready
    const found = titleOf(document)
    document.doc.getMap('page').set('title', found ?? title)
    await document.sync()

    return found
  })
}

it.each(['password', 'name', 'invitation', 'URL'])(
  "does not let a visitor's default overwrite the author's title (by %s)",
  async (access) => {
    const ada = await team.device('ada').open()
    await visit(ada, access === 'password' ? openBoard : openNotes, 'Roadmap')

    const visitor = await team.device(access === 'name' ? 'ada' : 'bob', 'phone').open()
    const notes = await openCopy(ada, 'notes')
    const invitation = await notes.run(({ members }) => members.invite('write'))
    if (access === 'URL') {
      await notes.run(({ members }) => members.add(visitor.waypost.id, 'write'))
    }

    const nameOrUrl = { name: 'notes', invitation, URL: notes.url }[access]
    const open = (waypost: Waypost) =>
      nameOrUrl ? team.sdk.openPrivateDocument(waypost, nameOrUrl) : openBoard(waypost)

    // Neither an outage nor a reload during it makes the empty copy count as the content.
    visitor.device.goOffline()
    const early = await visitor.run(open)
    early.on('state', () => {})
    await team.advance(MINUTE)
    expect([early.state, early.error?.code]).toEqual(['loading', 'edge-unreachable'])

    const reloaded = await visitor.reload()
    reloaded.start(() => visitor.device.goOnline(), MINUTE)
    expect(await visit(reloaded, open, 'Untitled')).toBe('Roadmap')
  },
)

it.each([
  { kind: "a room's", open: openBoard },
  { kind: 'a private', open: openNotes },
])('has $kind document ready offline if the device has a copy', async ({ open }) => {
  const tab = await team.device('ada').open()
  await visit(tab, open, 'Roadmap')
  await team.advance(SECOND)

  tab.device.goOffline()
  const reloaded = await tab.reload()
  const document = await reloaded.run((waypost) => open(waypost).ready, SECOND)

  expect([titleOf(document), document.state]).toEqual(['Roadmap', 'offline'])
})

async function openLinkedBoards() {
  const open = async (userId: string) =>
    openRoomCopy(await team.device(userId).open({ relayOnly: false }), 'board')
  const copies = [await open('ada'), await open('bob')] as const
  await team.advance(MINUTE)

  return copies
}

it("syncs a room's document over the room's links while the edge is cut off", async () => {
  const [ada, bob] = await openLinkedBoards()
  team.edge.restart(HOUR)
  await team.advance(MINUTE)

  await ada.append('one', 'device')
  await bob.expectText('one')
  await bob.append(' two', 'device')
  await ada.expectText('one two')

  expect([ada.document.state, bob.document.state]).toEqual(['offline', 'offline'])
})

it.each(['through the edge', 'without the edge'])(
  "carries a large selection in a room's document %s",
  async (how) => {
    const [ada, bob] = await openLinkedBoards()
    if (how === 'without the edge') {
      team.edge.restart(HOUR)
      await team.advance(MINUTE)
    }

    const selection = Array.from({ length: 2_000 }, (_, index) => `shape:${1e12 + index}`)
    const seen = await bob.run(team.sdk.getAwareness)
    await ada.run((board) => team.sdk.getAwareness(board).setLocalState({ selection }))
    await team.advance(SECOND)

    expect([...seen.getStates().values()]).toContainEqual({ selection })
  },
)
