// Tests joining a document, refused and discarded edits, and deletion.

import { beforeEach, expect, it } from 'vitest'
import type { Role } from '../../../../client/features/documents/index.ts'
import {
  type DocumentUrl,
  parseUrl,
} from '../../../../client/features/documents/vault/document-url.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import {
  type DocumentCopy,
  listNames,
  openCopy,
  openDraft,
  SETTLE_MS,
} from '../../../sim/clients/document-copy.ts'
import { errorCode, startTeam, type Tab, type Team } from '../../../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const open = (userId: string, device?: string) => team.device(userId, device).open()
const internals = (waypost: ReadyWaypost) => team.sdk.getOpenVaults(waypost)
const syncClosed = (tab: Tab) =>
  tab.run((waypost) => team.sdk.syncClosedDocuments(internals(waypost), { isRefresh: true }))

/** Any device of a user can write this to the user's catalogue, without being an admin. */
function claimDeletion(tab: Tab, { url }: DocumentCopy) {
  const claim = { isRemoved: true, isDeleted: true }
  return tab.run((waypost) => internals(waypost).notes.add(parseUrl(url) as DocumentUrl, claim))
}

async function storedKeys(tab: Tab, { document }: DocumentCopy) {
  await team.advance(SETTLE_MS)
  const entries = await tab.run((waypost) =>
    team.sdk.getFeatureHost(waypost, 'documents').storage.list(''),
  )
  return entries
    .map(([key]) => key)
    .filter((key) => key.includes(document.id) && !/^(deleted|opened)/.test(key))
}

async function share(role: Role) {
  const ada = await open('ada')
  const bob = await open('bob')
  const board = await openCopy(ada, 'board')
  await board.append('plan')

  const copy = await openCopy(bob, await board.run(({ members }) => members.invite(role)))
  await copy.expectText('plan')
  return { ada, bob, board, copy }
}

it("a reader's edit is not stored, and cannot come back through its Y.Doc after a promotion", async () => {
  const { bob, board, copy } = await share('read')
  await copy.run(({ doc }) => doc.getText().delete(0, 4))
  expect([copy.document.error?.code, copy.document.saved]).toEqual(['read-only', 'memory'])
  expect(await errorCode(copy.close())).toBe('unsent-work')

  await board.run(({ members }) => members.add({ userId: 'bob' }, 'write'))
  expect(await errorCode(openCopy(bob, board.url, { doc: copy.document.doc }))).toBe('discarded')

  const again = await openCopy(bob, board.url)
  await again.until(({ role }) => role === 'write')
  await again.append(' B')
  await board.expectText('plan B')
})

it("the content of a reader's own Y.Doc is refused too", async () => {
  const { bob, board, copy } = await share('read')
  await copy.close()

  const doc = await bob.run(() => new team.sdk.Y.Doc())
  doc.getText().insert(0, 'mine')
  const own = await openCopy(bob, board.url, { doc })

  await board.run(({ members }) => members.add({ userId: 'bob' }, 'write'))
  await own.expectClosed('discarded')
  expect((await openCopy(bob, board.url)).text).toBe('plan')
})

it.each(['read-only', 'removed'])(
  'a writer that finds itself %s keeps its work until it discards it, in all tabs',
  async (code) => {
    const { bob, board, copy } = await share('write')
    const { id } = bob.waypost
    bob.device.goOffline()
    await board.run(({ members }) =>
      code === 'removed' ? members.remove(id) : members.add(id, 'read'),
    )
    await copy.append(' B', 'device')

    bob.device.goOnline()
    await copy.until(({ error, saved }) => error?.code === code && saved === 'device')
    const second = await openCopy(await open('bob'), board.url)
    await second.until(({ error }) => error?.code === code)
    expect(second.text).toBe('plan B')

    await copy.run((document) => document.discardUnsent())
    await second.until(({ saved }) => saved === 'memory')

    for (const each of [copy, second]) {
      await each.expectClosed(code === 'removed' ? code : 'discarded')
    }

    expect((await openCopy(bob, board.url)).text).toBe('plan')
    await bob.run((waypost) => waypost.signOut())
  },
)

it('only an admin whose token may write can delete a document, and its only member cannot leave it', async () => {
  const { ada, board, copy } = await share('write')
  const phone = await team
    .device('ada', 'phone')
    .open({ access: { readOnly: [board.document.id] } })
  for (const each of [copy, await openCopy(phone, board.url)]) {
    expect(await errorCode(each.run((document) => document.delete()))).toBe('not-allowed')
  }

  await board.run(({ members }) => members.remove({ userId: 'bob' }))
  await expect(board.run(({ members }) => members.remove(ada.waypost.id))).rejects.toMatchObject({
    hint: expect.stringContaining('delete()'),
  })
})

it('a deletion reaches open and closed copies, shares and invitations, and the name', async () => {
  const { ada, bob, board, copy } = await share('write')
  const phone = await open('ada', 'phone')
  const cy = await open('cy')
  const dee = await open('dee')
  for (const { waypost } of [cy, dee]) {
    await board.run(({ members }) => members.add(waypost.id, 'write'))
  }

  for (const tab of [phone, cy]) {
    const visited = await openCopy(tab, board.url)
    await visited.close()
  }

  const invitation = await board.run(({ members }) => members.invite('read'))

  await copy.append(' B', 'device')
  await board.run((document) => document.delete())
  await board.expectClosed('deleted')
  await copy.expectClosed('deleted')
  expect([copy.text, copy.document.role, copy.document.members.list()]).toEqual([
    'plan B',
    undefined,
    [],
  ])

  for (const tab of [ada, bob, cy, dee, phone]) {
    await syncClosed(tab)
    expect(await listNames(tab), tab.page.name).toEqual([])
    expect(await storedKeys(tab, board), tab.page.name).toEqual([])
  }

  expect(await errorCode(openCopy(bob, board.url))).toBe('deleted')
  expect(await errorCode(openCopy(await open('eve'), invitation))).toBe('deleted')

  const tablet = await open('ada', 'tablet')
  for (const tab of [ada, phone, tablet, tablet]) {
    expect(await errorCode(openCopy(tab, 'board'))).toBe('deleted')
  }
})

it('a new device keeps what it wrote under a deleted name until it discards it', async () => {
  const { board } = await share('write')
  await board.run((document) => document.delete())

  const offline = await open('ada', 'phone')
  offline.device.goOffline()
  const draft = await openDraft(offline, 'board')
  await draft.append('work', 'device')
  await offline.close()

  offline.device.goOnline()
  const phone = await open('ada', 'phone')
  await syncClosed(phone)
  const first = await openCopy(phone, 'board')
  await first.expectClosed('deleted')
  await first.append(' and more', 'device')
  await first.close()
  expect(await listNames(phone)).toEqual(['board'])

  const second = await openCopy(phone, board.url)
  await second.expectClosed('deleted')
  expect(second.text).toBe('work and more')

  await second.run((document) => document.discardUnsent())
  expect(await errorCode(openCopy(phone, 'board'))).toBe('deleted')
  expect(await listNames(phone)).toEqual([])
  expect(await storedKeys(phone, board)).toEqual([])
})

it('deleting a document that has never synced erases its unsent edits', async () => {
  const ada = await open('ada')
  const draft = await openDraft(ada, 'draft')
  await draft.append('secret', 'memory')
  await draft.run((document) => document.delete())

  expect(await storedKeys(ada, draft)).toEqual([])
})

it("another device's report of a deletion does not unlist, erase or rename a copy", async () => {
  const { ada, board } = await share('write')
  await board.close()
  await syncClosed(ada)
  const deceived = await open('ada', 'phone')
  expect(await listNames(deceived)).toEqual(['board'])

  await claimDeletion(deceived, board)
  await syncClosed(deceived)
  await syncClosed(ada)
  expect(await listNames(ada)).toEqual(['board'])

  const again = await openCopy(ada, 'board')
  expect([again.url, again.text]).toEqual([board.url, 'plan'])
  await syncClosed(ada)
  expect(await listNames(deceived)).toEqual(['board'])
})

it.each([false, true])(
  'unsent edits are erased only if the edge proves a deletion that the catalogue claims (deleted: %s)',
  async (isDeleted) => {
    const { bob, board, copy } = await share('write')
    bob.device.goOffline()
    await copy.append(' B', 'device')
    await copy.close()

    if (isDeleted) {
      await board.run((document) => document.delete())
    }

    await claimDeletion(bob, board)
    expect(await listNames(bob)).toEqual(['board'])
    expect(await storedKeys(bob, board)).not.toEqual([])

    bob.device.goOnline()
    await syncClosed(bob)

    if (isDeleted) {
      expect(await storedKeys(bob, board)).toEqual([])
    } else {
      await board.expectText('plan B')
    }
  },
)

it("an invitation brings the document's name, and other URLs fail with their real cause", async () => {
  const { bob, board, copy } = await share('admin')
  await copy.close()
  const reopened = await openCopy(bob, board.url)
  const invitation = await reopened.run(({ members }) => members.invite('read'))

  const cy = await open('cy')
  await expect(openCopy(cy, board.url)).rejects.toThrow('this user is not a member of the document')
  expect(await errorCode(openCopy(cy, invitation.slice(0, -20)))).toBe('invalid-url')

  await openCopy(cy, invitation)
  expect(await listNames(bob)).toEqual(['board'])
  expect(await listNames(cy)).toEqual(['board'])
  expect((await openCopy(cy, 'board')).url).not.toBe(board.url)
})

it('members have their user ids as soon as a document is opened again', async () => {
  const { bob, copy } = await share('read')
  await copy.run(({ members }) => members.list())
  await team.advance(SETTLE_MS)

  const again = await openCopy(await bob.reload(), copy.url)
  expect(await again.run(({ members }) => members.list())).toMatchObject([
    { userId: 'ada' },
    { userId: 'bob' },
  ])
})

it('a reply to another tab does not throw if the document has closed meanwhile', async () => {
  const { ada, board } = await share('write')
  const other = await open('ada')
  await board.close()

  // Slow cryptography leaves time to close between the other tab's greeting and the reply.
  ada.page.cryptoMs = 10

  for (let delayMs = 0; delayMs < 40; delayMs += 4) {
    const closing = await openCopy(ada, 'board')
    await closing.run((document) => document.sync())
    const greeting = await openCopy(other, 'board')
    await team.advance(delayMs)
    await closing.close()
    await greeting.close()
  }
})

it("refuses the URL of a room's document if the room's part is damaged", () => {
  expect(() => parseUrl(`#waypost=${'A'.repeat(43)}.cm9vb`)).toThrow('URL is incomplete')
})

it('uses the invitation of a second call that passes the same Y.Doc', async () => {
  const { bob, board, copy } = await share('read')
  await copy.close()
  const options = { doc: copy.document.doc }
  const reopened = await openCopy(bob, board.url, options)

  await openCopy(bob, await board.run(({ members }) => members.invite('write')), options)
  await team.advance(SETTLE_MS)
  expect(reopened.document.role).toBe('write')
})

it('adds the initial content of a second call that passes the same Y.Doc', async () => {
  const ada = await open('ada')
  const doc = await ada.run(() => new team.sdk.Y.Doc())
  const board = await openCopy(ada, 'board', { doc })

  await openCopy(ada, 'board', { doc, initial: (empty) => empty.getText().insert(0, 'plan') })

  await board.expectText('plan')
})

it('closes the catalogue again if its notes cannot be read', async () => {
  const ada = await open('ada')
  let openCount = 0

  const listing = ada.run((waypost) => {
    const { Replica } = team.sdk
    const { load } = Replica
    Replica.load = async (...args) => {
      const replica = await load(...args)
      openCount += 1
      replica.vault.signal.addEventListener('abort', () => {
        openCount -= 1
      })

      return replica
    }

    const vaults = internals(waypost)
    const { storage } = vaults.host
    const list = storage.list.bind(storage)
    storage.list = (prefix) =>
      prefix === 'opened/' ? Promise.reject(new Error('unreadable')) : list(prefix)

    return team.sdk.syncClosedDocuments(vaults, { isRefresh: true })
  })

  await expect(listing).rejects.toThrow('unreadable')
  expect(openCount).toBe(0)
})

it('keeps a document unlisted if its deletion is reported on the same day', async () => {
  const ada = await open('ada')
  await claimDeletion(ada, await openCopy(ada, 'draft', { listed: false }))

  expect(await listNames(ada)).toEqual([])
})

it('keeps a note that is stored while earlier notes are being merged', async () => {
  const ada = await open('ada')
  const board = await openCopy(ada, 'board')

  await ada.run((waypost) => {
    const { host, notes } = internals(waypost)
    const list = host.storage.list.bind(host.storage)
    host.storage.list = async (...args) => {
      const entries = await list(...args)
      if (args[0] === 'opened/' && entries.length > 0) {
        host.storage.list = list
        notes.addRemoval(parseUrl(board.url) as DocumentUrl)
      }

      return entries
    }

    return team.sdk.listDocuments(waypost)
  })

  expect(await listNames(ada)).toEqual([])
})
