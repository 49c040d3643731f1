// Tests documents that are used before they or their client have started, in virtual time.
// storage-first.browser.test.ts covers the same with logins, in a browser.

import { beforeEach, expect, it } from 'vitest'
import { CLOSE_CODE_BASE, REFUSAL } from '../../../../protocol/core/wire/frame-registry.ts'
import { openCopy } from '../../../sim/clients/document-copy.ts'
import { FakeResponse } from '../../../sim/clients/platform/http.ts'
import { ServerSocket } from '../../../sim/clients/platform/workerd.ts'
import { errorCode, MINUTE, SECOND, startTeam, type Team } from '../../../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

/** Loads a page in which the user's client is slow to start, and waits for the stored copy. */
async function openPreview(userId: string, nameOrUrl: string) {
  const device = team.device(userId)
  device.crash()

  const tab = await device.open({ identity: undefined })
  tab.page.cryptoMs = 50

  return tab.run(async () => {
    const waypost = team.sdk.createTestClient('https://edge.test', {
      token: () => team.token({ userId }),
      identity: { name: userId, secret: () => team.secret(userId) },
    })
    const notes = await team.sdk.openPrivateDocument(waypost, nameOrUrl).ready
    expect(waypost.state).toBe('loading')

    return { tab, waypost, notes, text: notes.doc.getText() }
  })
}

async function writeNotes() {
  const notes = await openCopy(await team.device('ada').open(), 'notes')
  await notes.append('one')
  await team.advance(SECOND)

  return notes
}

const readAtEdge = async () =>
  (await openCopy(await team.device('ada', 'phone').open(), 'notes')).text

it('keeps every edit that is made between the preview and the first sync', async () => {
  await writeNotes()
  const { tab, notes, text } = await openPreview('ada', 'notes')
  let typed = text.toString()
  expect(typed).toBe('one')

  while (notes.state !== 'online') {
    await tab.run(() => text.insert(text.length, 'x'))
    typed += 'x'
    await team.advance(10)
  }

  await tab.run(() => notes.sync())
  expect(await readAtEdge()).toBe(typed)
})

it("stores a preview's edit if its client never starts, and reports a later one", async () => {
  await writeNotes()
  const { tab, waypost, notes, text } = await openPreview('ada', 'notes')
  const reported: unknown[] = []
  tab.page.uncaught = (error) => void reported.push(error)

  await tab.run(() => Promise.all([text.insert(3, ' two'), waypost.close()]))
  expect([notes.state, notes.saved]).toEqual(['closed', 'device'])

  await tab.run(() => text.insert(7, ' lost'))
  expect([notes.saved, reported]).toMatchObject(['memory', [{ code: 'closed' }]])
  expect(`${(await openPreview('ada', 'notes')).text}`).toBe('one two')
})

it("never stores a reader's edit of a preview", async () => {
  const invitation = await (await writeNotes()).run(({ members }) => members.invite('read'))
  await openCopy(await team.device('bob').open(), invitation)
  await team.advance(SECOND)

  const { tab, notes, text } = await openPreview('bob', invitation)
  const refused = { error: { code: 'read-only' }, saved: 'memory' }
  await tab.run(() => text.insert(0, 'forged '))
  expect(notes).toMatchObject(refused)

  await team.until(() => notes.state === 'online')
  expect(notes).toMatchObject(refused)
  expect(`${(await openPreview('bob', invitation)).text}`).toBe('one')
})

it('reports the loss of an edit if the client closes before it has started', async () => {
  const tab = await team.device('ada').open({ identity: undefined })

  const code = await tab.run(() => {
    const waypost = team.sdk.createTestClient('https://edge.test')
    team.sdk.openPrivateDocument(waypost, 'notes').doc.getText().insert(0, 'lost')
    return errorCode(waypost.close())
  }, SECOND)

  expect(code).toBe('unsent-work')
})

it('keeps two handles in sync that open one document by its name and its URL at once', async () => {
  const { url } = await writeNotes()
  const tab = await team.device('ada', 'phone').open({ relayOnly: false })

  await tab.run((waypost) => {
    for (const nameOrUrl of ['notes', url]) {
      team.sdk.openPrivateDocument(waypost, nameOrUrl).doc.getText().insert(0, '!')
    }
  })
  await team.advance(MINUTE)

  for (const nameOrUrl of ['notes', url]) {
    const { document, text } = await openCopy(tab, nameOrUrl)
    expect([text.length, document.state, document.saved]).toEqual([5, 'online', 'edge'])
  }
})

it('has no error while its first connection is merely slow', async () => {
  const tab = await team.device('ada').open()
  const events: unknown[] = []

  await tab.run((waypost) => {
    const notes = team.sdk.openPrivateDocument(waypost, 'notes')
    notes.on('state', (state, error) => events.push([state, error]))
    return notes.ready
  })

  expect(events).toEqual([['online', undefined]])
})

it('keeps trying if the edge refuses a newcomer only for now', async () => {
  const invitation = await (await writeNotes()).run(({ members }) => members.invite('read'))
  const bob = await team.device('bob').open()
  bob.page.intercept = async (request, forward) => {
    if (!request.url.includes('/documents/')) {
      return forward()
    }

    const webSocket = new ServerSocket()
    webSocket.close(CLOSE_CODE_BASE + REFUSAL['room-full'])
    return Object.assign(new FakeResponse(''), { webSocket })
  }

  const notes = await bob.run((waypost) => team.sdk.openPrivateDocument(waypost, invitation))
  notes.on('state', () => {})
  await team.advance(MINUTE)
  expect([notes.state, notes.error?.code]).toEqual(['loading', 'room-full'])

  bob.page.intercept = undefined
  expect(`${(await bob.run(() => notes.ready)).doc.getText()}`).toBe('one')
})
