// Tests that handles survive a slow pass, a full `localStorage` and scripts that cannot be loaded.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { Handle, Waypost } from '../../../client/index.ts'
import { withLogin } from '../../sim/clients/login.ts'
import {
  errorCode,
  HOUR,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../sim/clients/team.ts'

const NOT_LOADED = expect.stringContaining('a part of the client did not load')
const GUEST = { features: [], identity: undefined }

let team: Team

beforeEach(async () => {
  team = await startTeam({ vars: { FREE_PASSES_PER_HOUR: 0, PROOF_OF_WORK_BITS: 1 } })
  vi.spyOn(console, 'warn').mockImplementation(() => {})
})
afterEach(() => void vi.restoreAllMocks())

const openNotes = (waypost: Waypost) => team.sdk.openPrivateDocument(waypost, 'notes')

/** The simulator knows the script of `password-filter.ts` as `password_filter_exports`. */
function removeScript({ page }: Tab, file: string): void {
  page.missingModules.add(`${file.replaceAll('-', '_')}_exports`)
}

async function expectErrorUntilRepaired(tab: Tab, handles: Pick<Handle, 'state' | 'error'>[]) {
  await team.advance(MINUTE)
  expect(handles.map(({ error }) => error?.message)).toEqual(handles.map(() => NOT_LOADED))

  tab.page.missingModules.clear()
  await team.advance(MINUTE)
  expect(handles.map(({ state, error }) => error ?? state)).toEqual(handles.map(() => 'online'))
}

it('keeps a document open while its pass takes 40 seconds', async () => {
  const tab = await team.device('ada').open(GUEST)
  const slowWork = new Promise<void>((resolve) => tab.page.after(40 * SECOND, resolve))
  tab.page.downloads.set('proof_of_work_exports', slowWork)
  tab.page.downloadMs = 1

  // A room's document requests its key over HTTP, which times out after 20 seconds.
  const board = await tab.run((waypost) => team.sdk.openDocument(waypost.room('board')))
  await team.advance(30 * SECOND)
  expect(board).toMatchObject({ state: 'loading', error: { code: 'edge-unreachable' } })
})

it('logs in although `localStorage` is full, and forgets the previous user', async () => {
  const device = team.device('ada')
  let lastUser: string | null = 'default/bob'
  device.localStorage = {
    getItem: () => lastUser,
    removeItem: () => {
      lastUser = null
    },
    setItem: () => {
      throw new DOMException('The quota has been exceeded.', 'QuotaExceededError')
    },
  }

  const tab = await device.open({ ...withLogin(device), userId: 'ada' })
  const room = await tab.run((waypost) => waypost.room('lobby').ready)
  expect([room.state, lastUser]).toEqual(['online', null])
})

it('logs in although the browser denies access to `localStorage`', async () => {
  const device = team.device('ada')
  vi.spyOn(device, 'localStorage', 'get').mockImplementation(() => {
    throw new DOMException('Access is denied.', 'SecurityError')
  })

  expect((await device.open(withLogin(device))).waypost.userId).toBe('ada')
})

it('shows on a room and its document that the code for passwords is missing', async () => {
  const tab = await team.device('ada').open(GUEST)
  removeScript(tab, 'password-filter')

  const room = await tab.run((waypost) => waypost.room('lobby', { password: 'secret' }))
  await expectErrorUntilRepaired(tab, [room, await tab.run(() => team.sdk.openDocument(room))])
  expect(console.warn).toHaveBeenCalledWith(NOT_LOADED)
})

it('shows on handles that were ready that the code for a new pass is missing', async () => {
  const tab = await team.device('ada').open(GUEST)
  const handles = await tab.run((waypost) =>
    Promise.all([
      waypost.room('lobby').ready,
      team.sdk.openTopic(waypost, 'news').ready,
      openNotes(waypost).ready,
    ]),
  )

  removeScript(tab, 'proof-of-work')
  tab.device.sleep(2 * HOUR)
  await team.advance(2 * HOUR)
  await expectErrorUntilRepaired(tab, [tab.waypost, ...handles])
})

it('shows on a stored document that the code for syncing is missing', async () => {
  const first = await team.device('ada').open()
  await first.run((waypost) => openNotes(waypost).sync())
  await first.close()

  const tab = await team.device('ada').open(GUEST)
  removeScript(tab, 'open-replica')
  const token = () => team.token({ userId: 'ada' })
  const options = { edge: 'https://edge.test', token, identity: 'ada' }

  const notes = await tab.run(() => openNotes(team.sdk.createClient(options)).ready)
  await expectErrorUntilRepaired(tab, [notes])
  expect(console.warn).toHaveBeenCalledWith(NOT_LOADED)
})

it('shows that the code for an incoming file is missing', async () => {
  const [ada, bob] = [await team.device('ada').open(GUEST), await team.device('bob').open(GUEST)]
  await bob.run((waypost) => waypost.room('lobby').ready)
  removeScript(bob, 'streaming')

  ada.start((waypost) =>
    errorCode(
      waypost
        .room('lobby')
        .channel('files')
        .sendFile(new Blob(['Hi'])),
    ),
  )
  await expectErrorUntilRepaired(bob, [bob.waypost])
})

it('shows that the code for accepting an invitation is missing', async () => {
  const [ada, bob] = [await team.device('ada').open(GUEST), await team.device('bob').open(GUEST)]
  const url = await ada.run((waypost) => openNotes(waypost).members.invite('write'))
  removeScript(bob, 'acl-changes')

  const notes = await bob.run((waypost) => team.sdk.openPrivateDocument(waypost, url))
  await expectErrorUntilRepaired(bob, [notes])
})
