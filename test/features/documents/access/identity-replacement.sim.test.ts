// Tests what happens to a user's documents when the user's identity is replaced.

import { beforeEach, expect, it, vi } from 'vitest'
import { openCorrespondent } from '../../../sim/clients/correspondent.ts'
import { listNames, openCopy, openDraft, openRoomCopy } from '../../../sim/clients/document-copy.ts'
import {
  DAY,
  errorCode,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../../sim/clients/team.ts'

let team: Team
let laptop: Tab
beforeEach(async () => {
  team = await startTeam()
  laptop = await open('laptop')
})

const open = (device: string, version = 1) => team.device('ada', device).open({ version })

function replace(tab: Tab, version = 2, mover = team.sdk.moveDocuments) {
  const secret = () => team.secret('ada', version)
  return tab.run((waypost) => team.sdk.runReplacement(waypost, { secret }, async () => mover))
}

/** Moves the documents to a new key, but never enrols that key. */
async function replaceHalfway(tab: Tab, version: number) {
  const replacing = replace(tab, version, async (...clients) => {
    await team.sdk.moveDocuments(...clients)
    throw new Error('interrupted')
  })
  await expect(replacing).rejects.toThrow('interrupted')
  await tab.close()
}

/** Stops the edge for a while, `delayMs` after the directory has accepted the new key. */
function replaceWithLateOutage(tab: Tab, outageMs: number, delayMs = 0) {
  return replace(tab, 2, async (...clients) => {
    const move = await team.sdk.moveDocuments(...clients)
    const finish: typeof move.finish = (newClient) => {
      team.world.after(delayMs, () => team.edge.restart(outageMs))
      return move.finish(newClient)
    }

    return { ...move, finish }
  })
}

/** Opens a document, and appends text to it. */
async function write(tab: Tab, name: string, text = name) {
  const copy = await openCopy(tab, name)
  await copy.append(text, tab.device.isOnline ? 'edge' : 'device')
  return copy
}

async function expectText(tab: Tab, name: string, text: string) {
  const copy = await openCopy(tab, name)
  await copy.expectText(text)
  return copy
}

it("moves the user's own documents, and locks the old key out", async () => {
  const { url } = await write(laptop, 'spec')
  const poll = await openRoomCopy(laptop, 'poll')
  await poll.append('poll')

  const { id, lost } = await replace(laptop)
  expect(lost).toEqual([])
  expect(await laptop.closeCode()).toBe('identity-replaced')

  const secret = vi.fn(() => team.secret('ada', 2))
  const again = await laptop.device.open({ identity: { name: 'ada', secret } })
  expect(again.waypost.id).toBe(id)
  expect(secret).not.toHaveBeenCalled()
  await write(again, 'spec', ' 2')

  const phone = await open('phone', 2)
  const spec = await expectText(phone, 'spec', 'spec 2')
  expect(await spec.run(({ members }) => members.list())).toMatchObject([{ id, role: 'admin' }])
  expect(await listNames(phone)).toEqual(['poll', 'spec'])
  expect(await errorCode(open('tablet'))).toBe('identity-replaced')

  // On an open edge, only the document's own log stands between the old key and the content.
  team.edge.env.TOKEN_SECRET = undefined
  team.edge.restart(0)
  const thief = await team.device('ada', 'thief').open({ token: undefined })
  await expect(openCopy(thief, url)).rejects.toThrow('has moved to another identity')
})

it('hands on the list of documents, even if the first attempt to sync it fails', async () => {
  await write(laptop, 'spec')
  await replaceWithLateOutage(laptop, 35 * SECOND) // An attempt ends after 30 seconds.

  expect(await listNames(await open('phone', 2))).toEqual(['spec'])
})

it('rejects if the edge stays away while the list of documents is handed on', async () => {
  await write(laptop, 'spec')

  expect(await errorCode(replaceWithLateOutage(laptop, DAY))).toBe('edge-unreachable')
})

// Each delay lets the outage begin at another step of copying and uploading the list.
it.for(Array.from({ length: 14 }, (_, step) => 50 * step))(
  'resolves only once the edge has the list of documents, with an outage after %i ms',
  async (delayMs) => {
    await write(laptop, 'spec')
    await replaceWithLateOutage(laptop, 10 * SECOND, delayMs)
    await laptop.close()
    await team.advance(20 * SECOND)

    expect(await listNames(await open('phone', 2))).toEqual(['spec'])
  },
)

it('moves shared documents with their roles', async () => {
  const bob = await team.device('bob').open()
  const invited = await write(bob, 'invited')
  const added = await write(bob, 'added')
  const unopened = await write(bob, 'unopened')
  await openCopy(laptop, await invited.run(({ members }) => members.invite('read')))
  await added.run(({ members }) => members.add({ userId: 'ada' }, 'write'))
  await unopened.run(({ members }) => members.add({ userId: 'ada' }, 'admin'))
  await expectText(laptop, added.url, 'added')

  const { id, lost } = await replace(laptop)
  const phone = await open('phone', 2)
  expect(lost).toEqual([])
  expect(await listNames(phone)).toEqual(['added', 'invited', 'unopened'])

  for (const [role, theirs] of Object.entries({ read: invited, write: added, admin: unopened })) {
    const ours = await openCopy(phone, theirs.url)
    const expected = `${theirs.text}!`
    await (role === 'read' ? theirs : ours).append('!')

    await ours.expectText(expected)
    await theirs.expectText(expected)
    expect(await theirs.run(({ members }) => members.list())).toMatchObject([
      { id: bob.waypost.id },
      { id, role },
    ])
  }

  const namesake = await openCopy(phone, 'added')
  expect(namesake.url, "a share's name is not one of the user's own").not.toBe(added.url)
})

it('tells a contact about the new key, and delivers its mail there', async () => {
  const bob = await openCorrespondent(team.device('bob'))
  const keychange = vi.fn()
  await bob.tab.run((waypost) => {
    waypost.on('keychange', keychange)
    return team.sdk.findUser(waypost, 'ada')
  })

  const { id } = await replace(laptop)
  const phone = await openCorrespondent(team.device('ada', 'phone'), { version: 2 })
  await bob.send('Hi', { to: { userId: 'ada' } })

  await team.until(() => phone.messages.includes('Hi'))
  expect(keychange).toHaveBeenCalledWith({
    userId: 'ada',
    id,
    previousId: laptop.waypost.id,
    needsApproval: false,
  })
})

it('another device asks for the new secret, and keeps its unsent edits and the documents that only it knows', async () => {
  const phone = await open('phone')
  await write(laptop, 'spec')
  await expectText(phone, 'spec', 'spec')

  phone.device.goOffline()
  await write(phone, 'spec', ' offline')
  await (await openDraft(phone, 'draft')).append('draft', 'device')
  expect(await errorCode(phone.run((waypost) => waypost.signOut()))).toBe('unsent-work')
  await phone.close()

  const { id } = await replace(laptop)
  phone.device.goOnline()
  const outdated = await open('phone', 2)
  expect(await outdated.closeCode()).toBe('identity-replaced')

  const back = await open('phone', 2)
  expect(back.waypost.id).toBe(id)
  await openCopy(back, 'spec')
  await openCopy(back, 'draft')
  await back.run((waypost) => waypost.signOut())

  // The names survive a second replacement too.
  await replace(await open('desktop', 2), 3)
  const tablet = await open('tablet', 3)
  await expectText(tablet, 'spec', 'spec offline')
  await expectText(tablet, 'draft', 'draft')
})

it.for([
  { how: 'with another secret on the same device', device: 'laptop', version: 3 },
  { how: 'with the same secret on another device', device: 'phone', version: 2 },
])('an interrupted replacement can be repeated $how', async ({ device, version }) => {
  await write(laptop, 'spec')
  await replaceHalfway(laptop, 2)

  expect(await replace(await open(device), version)).toMatchObject({ lost: [] })
  await expectText(await open('tablet', version), 'spec', 'spec')
})

it('reports a document that a thief has moved first, and frees its name', async () => {
  const { url } = await write(laptop, 'spec')
  await listNames(laptop)
  await replaceHalfway(await open('stolen phone'), 9)

  expect(await replace(laptop)).toMatchObject({ lost: [url] })
  const namesake = await openCopy(await open('laptop'), 'spec')
  expect(namesake.url).not.toBe(url)
})

it('refuses the old secret, and lets a user who has lost it start afresh only explicitly', async () => {
  const { url } = await write(laptop, 'spec')
  expect(await errorCode(replace(laptop, 1))).toBe('secret-failed')
  expect(await errorCode(open('phone', 2))).toBe('identity-conflict')

  const fresh = await team.device('ada', 'phone').open({ version: 2, replace: { identity: true } })
  expect((await write(fresh, 'spec')).url).not.toBe(url)
})

it('frees the names of documents that were erased before the replacement, but not after it', async () => {
  const before = await write(laptop, 'before')
  await before.run((document) => document.delete())
  await laptop.close()
  await team.advance(7 * DAY)

  laptop = await open('laptop')
  await write(laptop, 'after')
  await replace(laptop)

  const again = await open('laptop', 2)
  expect((await write(again, 'before')).text).toBe('before')

  const after = await openCopy(again, 'after')
  await after.run((document) => document.delete())
  expect(await errorCode(openCopy(again, 'after'))).toBe('deleted')
})
