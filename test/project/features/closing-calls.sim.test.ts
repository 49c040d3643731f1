// Tests that a call whose purpose is to close handles logs nothing when it succeeds.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { withLogin } from '../../sim/clients/login.ts'
import { errorCode, MINUTE, startTeam, type TabOptions, type Team } from '../../sim/clients/team.ts'

let team: Team
let logged: unknown[]

beforeEach(async () => {
  team = await startTeam()
  logged = []
  vi.spyOn(console, 'error').mockImplementation((error) => logged.push(error.code))
  vi.spyOn(console, 'warn').mockImplementation((line) => logged.push(line))
})
afterEach(() => void vi.restoreAllMocks())

type App = Awaited<ReturnType<typeof openApp>>

/** Opens a client, a room, a topic and a document, none of which has a listener. */
async function openApp(userId: string, nameOrUrl = 'notes', options: TabOptions = {}) {
  const { sdk } = team

  // A tab's own client has a `close` listener, so we need another.
  const tab = await team.device(userId).open({ features: [], identity: undefined })

  return tab.run(async () => {
    const token = () => team.token({ userId, mayReplaceIdentity: true })
    const identity = { name: userId, secret: () => team.secret(userId) }
    const login = options.auth ? { auth: options.auth } : { token, identity }
    const waypost = sdk.createClient({ edge: 'https://edge.test', ...login })
    sdk.openMail(waypost)

    const notes = sdk.openPrivateDocument(waypost, nameOrUrl)
    await Promise.all([waypost.room('lobby').ready, sdk.openTopic(waypost, 'news').ready])
    await notes.sync()

    return { tab, waypost, notes }
  })
}

async function openSharedNotes() {
  const ada = await openApp('ada')
  const bob = await openApp('bob', await ada.tab.run(() => ada.notes.members.invite('write')))
  return { ada, bob }
}

async function expectQuietClosing(app: App, call: (app: App) => Promise<unknown>): Promise<void> {
  await app.tab.run(() => call(app))
  await team.advance(MINUTE)
  expect([app.notes.state, logged]).toEqual(['closed', []])
}

const CALLS: Record<string, (app: App) => Promise<unknown>> = {
  'delete()': ({ notes }) => notes.delete(),
  'signOut()': ({ waypost }) => waypost.signOut(),
  'replaceIdentity()': ({ waypost }) =>
    team.sdk.replaceIdentity(waypost, { secret: () => team.secret('ada', 2) }),

  'discardUnsent()': ({ tab, notes }) => {
    tab.device.goOffline()
    notes.doc.getText().insert(0, 'A draft')
    return notes.discardUnsent()
  },

  'removing this device': async ({ waypost }) => {
    const [device] = await team.sdk.listDevices(waypost)
    await team.sdk.removeDevice(waypost, device!.id)
  },
}

it.each(Object.entries(CALLS))('%s logs nothing', async (_, call) => {
  await expectQuietClosing(await openApp('ada'), call)
})

it('signOutEverywhere() logs nothing', async () => {
  const ada = await openApp('ada', 'notes', withLogin(team.device('ada')))
  await expectQuietClosing(ada, ({ waypost }) => team.sdk.signOutEverywhere(waypost))
})

it('leaving a document logs nothing', async () => {
  const { bob } = await openSharedNotes()
  await expectQuietClosing(bob, ({ notes }) => notes.members.remove({ userId: 'bob' }))
})

it("logs someone else's deletion, also after a call of our own that closed nothing", async () => {
  const { ada, bob } = await openSharedNotes()
  expect(await errorCode(bob.tab.run(() => bob.notes.delete()))).toBe('not-allowed')

  await ada.tab.run(() => ada.notes.delete())
  await team.advance(MINUTE)
  expect(logged).toEqual(['deleted'])
})
