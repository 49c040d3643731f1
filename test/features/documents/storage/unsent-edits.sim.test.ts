// Edits that are on their way while a document opens or closes, a tab dies, or the disk is full.

import { beforeEach, describe, expect, it } from 'vitest'
import type {
  DocumentOptions,
  SharedDocument,
} from '../../../../client/features/documents/index.ts'
import type { Waypost } from '../../../../client/index.ts'
import {
  errorCode,
  HOUR,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../../sim/clients/team.ts'
import { reportOf } from '../../../support/clients/report.ts'

const PASSWORD = '3b241101-e2bb-4255-8caf-4136c566a962'

type Open = (waypost: Waypost, name: string, options?: DocumentOptions) => SharedDocument

let team: Team
let visitCount = 0

beforeEach(async () => {
  team = await startTeam()
})

const openTab = (device = 'laptop') => team.device('ada', device).open()
const openPrivate: Open = (waypost, name) => team.sdk.openPrivateDocument(waypost, name)
const openInRoom: Open = (waypost, name, options) =>
  team.sdk.openDocument(waypost.room(name, { password: PASSWORD }), options)

const textOf = ({ doc }: SharedDocument) => doc.getText().toString()
const append = (tab: Tab, { doc }: SharedDocument, text: string) =>
  tab.run(() => doc.getText().insert(doc.getText().length, text))

/** Opens a document, and lets the edge store the text `one` in it. */
async function create(tab: Tab, open: Open, name = 'notes'): Promise<SharedDocument> {
  const document = await tab.run((waypost) => open(waypost, name).ready)
  await append(tab, document, 'one')
  await tab.run(() => document.sync())
  await team.advance(SECOND)

  return document
}

async function readAtEdge(open: Open): Promise<string> {
  const tab = await openTab(`visitor ${visitCount++}`)
  return textOf(await tab.run((waypost) => open(waypost, 'notes').ready))
}

/** Leaves the edit ` two` on the laptop, which stays offline. */
async function strandEdit(open: Open): Promise<void> {
  const tab = await openTab()
  const notes = await create(tab, open)
  tab.device.goOffline()
  await append(tab, notes, ' two')
  await team.advance(SECOND)
  tab.crash()
}

/** Shows the stored notes in a new page, whose client is slow to start. */
async function openEarly(): Promise<{ tab: Tab; waypost: Waypost; notes: SharedDocument }> {
  const first = await openTab()
  await create(first, openPrivate)
  await team.advance(MINUTE)
  first.crash()

  const tab = await first.device.open({ identity: undefined })
  tab.page.cryptoMs = 50
  tab.page.downloadMs = SECOND
  const identity = { name: 'ada', secret: () => team.secret('ada') }
  const options = { identity, token: () => team.token({ userId: 'ada' }) }

  return tab.run(async () => {
    const waypost = team.sdk.createClient({ edge: 'https://edge.test', ...options })
    return { tab, waypost, notes: await openPrivate(waypost, 'notes').ready }
  })
}

it('discards the stored edits of a document that has only just been opened', async () => {
  await strandEdit(openInRoom)
  const tab = await openTab()
  await tab.run((waypost) => openInRoom(waypost, 'notes').discardUnsent())

  expect(textOf(await tab.run((waypost) => openInRoom(waypost, 'notes').ready))).toBe('one')
})

it("discards the edits of a room's document whose key is out of reach", async () => {
  const tab = await openTab()
  tab.device.goOffline()
  const notes = await tab.run((waypost) => team.sdk.openDocument(waypost.room('notes')))
  await append(tab, notes, 'one')

  expect(await tab.run(() => errorCode(notes.discardUnsent()))).toBe('none')
  expect([notes.state, notes.error?.code]).toEqual(['closed', 'discarded'])
  expect(await tab.run(() => errorCode(notes.close()))).toBe('none')
})

describe("a page that has only rooms' documents", () => {
  it("sends another one's stored edit, even if it never gets online with its own", async () => {
    await strandEdit(openInRoom)
    const tab = await openTab()
    const other = await tab.run((waypost) => openInRoom(waypost, 'other'))
    await team.advance(5 * SECOND)
    await tab.run(() => other.close())

    tab.device.goOnline()
    await team.advance(HOUR)
    expect(await readAtEdge(openInRoom)).toBe('one two')
  })

  it('sends the edit of a tab that has died', async () => {
    await create(await openTab(), openInRoom, 'other')
    const dying = await openTab()
    const notes = await create(dying, openInRoom)
    await append(dying, notes, ' two')
    await team.until(() => notes.saved === 'device')
    dying.crash()

    await team.advance(HOUR)
    expect(await readAtEdge(openInRoom)).toBe('one two')
  })
})

it('does not sign out while an edit exists only in memory', async () => {
  const tab = await openTab()
  const notes = await create(tab, openPrivate)
  tab.device.goOffline()
  tab.device.disk.isFull = true
  await append(tab, notes, ' two')

  expect(await tab.run((waypost) => errorCode(waypost.signOut()))).toBe('unsent-work')
})

it("is not ready with a copy that another tab has deleted for the disk's sake", async () => {
  const [tab, other] = [await openTab(), await openTab()]
  const notes = await create(tab, openInRoom)
  const otherNotes = await create(other, openInRoom, 'other')
  const { device } = tab

  device.disk.isFull = true
  await append(other, otherNotes, 'x')
  await team.advance(200)
  device.disk.isFull = false

  device.goOffline()
  await team.advance(SECOND)
  device.goOnline()
  await team.advance(MINUTE)

  device.goOffline()
  await team.advance(SECOND)
  device.crash()
  const reopened = await (await openTab()).run((waypost) => openInRoom(waypost, 'notes'))
  await team.advance(5 * SECOND)

  expect([textOf(notes), reopened.state]).toEqual(['one', 'loading'])
})

it('does not take its own initial content for the content of the document', async () => {
  const initial = (doc: SharedDocument['doc']) => doc.getText().insert(0, 'Agenda')
  const states: string[] = []
  let tab = await openTab()
  tab.device.goOffline()

  while (states.length < 2) {
    tab.crash()
    tab = await openTab()
    const notes = await tab.run((waypost) => openInRoom(waypost, 'notes', { initial }))
    await team.advance(5 * SECOND)
    states.push(`${notes.state} ${textOf(notes)}`)
  }

  expect(states).toEqual(['loading Agenda', 'loading Agenda'])
})

it('sends an edit that a member made before it had ever synced', async () => {
  const [ada, bob] = [await openTab(), await team.device('bob').open()]
  const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  await team.advance(5 * SECOND)
  await ada.run(() => notes.members.add({ userId: 'bob' }, 'write'))

  bob.device.goOffline()
  const copy = await bob.run((waypost) => openPrivate(waypost, notes.url))
  await append(bob, copy, 'Bob')
  await team.advance(5 * SECOND)
  expect(copy.error?.code).not.toBe('read-only')
  await bob.run(() => copy.close())

  bob.device.goOnline()
  await team.advance(HOUR)
  expect(textOf(notes)).toBe('Bob')
})

it('sends an edit of a stored copy that was closed before its client had started', async () => {
  const { tab, notes } = await openEarly()
  await append(tab, notes, ' two')
  await team.until(() => notes.saved === 'device')
  await tab.run(() => notes.close())

  await team.advance(HOUR)
  expect(await readAtEdge(openPrivate)).toBe('one two')
})

it('reports a failure to send the edit of such a copy', async () => {
  const { tab, waypost, notes } = await openEarly()
  const download = Promise.reject(new TypeError('Failed to fetch'))
  download.catch(() => {})
  tab.page.downloads.set('open_replica_exports', download)

  await append(tab, notes, ' two')
  await team.until(() => notes.saved === 'device')
  await tab.run(() => notes.close())
  await team.advance(MINUTE)

  const { failures } = await tab.run(() => reportOf(waypost))
  expect(failures?.['documents: syncing in the background']?.last).toContain('Failed to fetch')
})
