// Runs the app of docs/guides/customers.md on an edge that lists no networks, and lets the users of
// one customer attack the other.

import { stripTypeScriptTypes } from 'node:module'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { TestEdge } from '../../../../cli/test-edge.ts'
import { attachments } from '../../../../client/attachments.ts'
import { openDht } from '../../../../client/dht.ts'
import {
  listDocuments,
  openDocument,
  openPrivateDocument,
} from '../../../../client/features/documents/index.ts'
import { type Access, createBackend } from '../../../../client/features/server/index.ts'
import { openTopic } from '../../../../client/features/topics/index.ts'
import type { ClientOptions, ReadyRoom, ReadyWaypost } from '../../../../client/index.ts'
import { findUser } from '../../../../client/users.ts'
import { closeDiscarding, codeOf, openClient } from '../../../support/clients/clients.ts'
import { createTestClient } from '../../../support/clients/connect.ts'
import { withAccess } from '../../../support/clients/tokens.ts'
import { deviceDirectory } from '../../../support/clients/users.ts'
import { SAMPLES } from '../../../support/samples.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../../support/servers/cloud-edge.ts'
import { waitOutMidnight } from '../../../support/time/midnight.ts'
import { SECRETS } from './login-app.ts'

interface App {
  readonly customerOf: Map<string, string>
  handle(request: Request, session: object): Promise<Response>
  announce(customer: string, text: string): Promise<void>
  move(userId: string, from: string, to: string): Promise<void>
}

const AS_ADMIN = { headers: { Authorization: `Bearer ${ADMIN_TOKEN}` } }
const LOGIN_TIME = new Date()

let edge: TestEdge
let app: App

beforeAll(async () => {
  await waitOutMidnight()
  edge = await startCloudEdge({
    vars: {
      ...SECRETS,
      NETWORK_VIEW: 'open',
      RATE_ADDRESS_PER_SECOND: 0,
      TEST_RATE_PEER_PER_SECOND: 0,
    },
    cloud: { latencyMs: 0, isolates: 1 },
  })

  const process = { env: { ...SECRETS, EDGE_URL: edge.url } }
  const exported = '{ customerOf, handle, announce, move }'
  app = await runSample(SAMPLES.customersServer, { createBackend, process }, exported)
})
afterAll(() => edge.close())

/** Runs a sample with these values in place of its imports, and resolves to `result`. */
function runSample<Result>(sample: string, scope: object, result: string): Promise<Result> {
  const code = stripTypeScriptTypes(sample).replaceAll(/^import .*|^export /gm, '')
  const run = new Function(
    ...Object.keys(scope),
    `return (async () => { ${code}; return ${result} })()`,
  )
  return run(...Object.values(scope))
}

/** Returns the options with which the user's only device connects. */
function deviceOf(userId: string) {
  const session = { userId, createdAt: LOGIN_TIME }
  return {
    auth: (init: RequestInit) => app.handle(new Request('https://app.example/', init), session),
    directory: `${deviceDirectory(0)}-${userId}`,
  }
}

const logIn = (userId: string) => openClient(edge.url, deviceOf(userId))

/** Runs the guide's page in the user's browser. */
async function openPage(userId: string) {
  const location = { assign: vi.fn() }
  const createClient = ({ edge: _, ...options }: ClientOptions) => {
    const waypost = createTestClient(edge.url, { ...options, ...deviceOf(userId) })
    onTestFinished(() => closeDiscarding(waypost))
    return waypost
  }

  const page = await runSample<{ waypost: ReadyWaypost; lobby: ReadyRoom }>(
    SAMPLES.customersPage,
    { createClient, location },
    '{ waypost, lobby: await lobby.ready }',
  )
  return { ...page, location }
}

/** Connects to a network with any token, as a modified page could. */
const enter = (network: string, access: Access) =>
  openClient(edge.url, { network, ...withAccess(access) })

const enterAsUser = (network: string, userId: string) => enter(network, { network, userId })

function collect(owner: Pick<ReadyRoom, 'channel'> | ReadyWaypost, channel: string): unknown[] {
  const messages: unknown[] = []
  owner.channel(channel).on('message', (message) => void messages.push(message))
  return messages
}

const getJson = async (path: string, init?: RequestInit) =>
  (await fetch(edge.url + path, init)).json()

it('creates no object for a network that no token names', async () => {
  const { paths } = await getJson('/openapi.json')
  for (const [path, operations] of Object.entries<object>(paths)) {
    for (const method of Object.keys(operations)) {
      const url = `${edge.url}${path.replaceAll(/\{\w+\}/g, 'x')}?network=invented`
      await (await fetch(url, { method: method.toUpperCase() })).arrayBuffer()
    }
  }

  const eve = await enter('invented', { network: 'globex', userId: 'eve' })
  expect(await codeOf(eve.room('lobby').ready)).toBe('not-allowed')
  expect(await codeOf(openDocument(eve.room('lobby')).ready.then((copy) => copy.sync()))).toBe(
    'not-allowed',
  )

  const ofWholeEdge = /^ServiceObject#(ledger|drain|metrics)\./
  const calls = Object.keys((await edge.meters()).by.calls)
  expect(calls.filter((call) => !ofWholeEdge.test(call))).toEqual([])
  expect((await fetch(`${edge.url}/network/topology?network=invented`)).status).toBe(401)
})

it('gives each customer its own rooms, without the page naming a network', async () => {
  const [ada, bob, eve] = await Promise.all([openPage('ada'), openPage('bob'), openPage('eve')])
  const [atAcme, atGlobex] = [collect(ada.lobby, 'news'), collect(eve.lobby, 'news')]
  await expect.poll(() => bob.lobby.peers.map(({ userId }) => userId)).toEqual(['ada'])
  expect(eve.lobby.peers).toEqual([])

  await app.announce('acme', 'For Acme')
  await app.announce('globex', 'For Globex')
  await expect.poll(() => [atAcme, atGlobex]).toEqual([['For Acme'], ['For Globex']])
})

it.each<[string, Access]>([
  ['another network', { userId: 'eve', network: 'globex' }],
  ['no network', { userId: 'eve' }],
])('opens no room, document, topic or directory for a token that names %s', async (_, access) => {
  const eve = await enter('acme', access)
  const attempts = [
    eve.room('lobby').ready,
    openDocument(eve.room('lobby')).ready.then((copy) => copy.sync()),
    openTopic(eve, 'news').ready,
    findUser(eve, 'ada'),
    attachments.upload(eve, new Blob(['x'])),
  ]

  expect(await Promise.all(attempts.map(codeOf))).toEqual(attempts.map(() => 'not-allowed'))
})

it("keeps a customer's users from being found, written to or shared with by another's", async () => {
  const [ada, bob, eve] = await Promise.all([logIn('ada'), logIn('bob'), logIn('eve')])
  const inbox = collect(ada, 'direct')
  const to = { userId: 'ada' }

  expect(await findUser(bob, 'ada')).toMatchObject({ id: ada.id })
  expect(await codeOf(findUser(eve, 'ada'))).toBe('user-unknown')

  // Her mailbox takes nothing from Eve, who therefore cannot fill it.
  expect(await codeOf(eve.channel('direct').send('Spam', { to }))).toBe('user-unknown')
  await expect(
    eve.channel('direct').send('Spam', { to: ada.id, timeoutMs: 2_000 }),
  ).rejects.toThrow()
  await bob.channel('direct').send('Hello', { to })
  await expect.poll(() => inbox).toEqual(['Hello'])

  const bait = await openPrivateDocument(eve, 'Salaries 2027').ready
  expect(await codeOf(bait.members.add(to, 'write'))).toBe('user-unknown')
  await (await openPrivateDocument(bob, 'Agenda').ready).members.add(to, 'write')
  const listNames = async () => (await listDocuments(ada)).map(({ name }) => name)
  await expect.poll(listNames).toEqual(['Agenda'])
})

it('leaves a user who moves nothing of her former customer, not even on her own device', async () => {
  app.customerOf.set('mia', 'acme')
  const [bob, before] = await Promise.all([logIn('bob'), openPage('mia')])
  const plan = await openPrivateDocument(bob, 'plan').ready
  await plan.members.add({ userId: 'mia' }, 'write')
  const handbook = await openPrivateDocument(before.waypost, 'handbook').ready
  handbook.doc.getText().insert(0, 'Made for Acme')
  await handbook.members.add({ userId: 'bob' }, 'write')
  await handbook.sync()

  // The first attempt has changed the database, and then failed to reach the edge.
  app.customerOf.set('mia', 'globex')
  await app.move('mia', 'acme', 'globex')
  await expect.poll(() => before.location.assign).toHaveBeenCalledWith('/login')
  plan.doc.getText().insert(0, 'Written after Mia left')
  await plan.sync()

  const { waypost: mia } = await openPage('mia')
  expect(await codeOf(findUser(mia, 'bob'))).toBe('user-unknown')
  expect(mia.id).not.toBe(before.waypost.id)
  expect(await listDocuments(mia)).toEqual([])
  await expect(
    openPrivateDocument(mia, plan.url).ready.then((copy) => copy.sync()),
  ).rejects.toThrow()

  const ownHandbook = await openPrivateDocument(mia, 'handbook').ready
  await ownHandbook.sync()
  expect(ownHandbook.doc.getText().toString()).toBe('')
  await ownHandbook.delete()

  // The page that she had left open must not end her login at the new customer.
  await before.waypost.signOut({ discardUnsent: true })
  await (await logIn('mia')).room('lobby').ready

  const bobsCopy = await openPrivateDocument(bob, handbook.url).ready
  await bobsCopy.sync()
  expect(bobsCopy.doc.getText().toString()).toBe('Made for Acme')
})

it('starts offline in the network of the last login', async () => {
  const { id } = await logIn('ada')
  const device = deviceOf('ada')
  const auth = vi.fn(device.auth).mockRejectedValueOnce(new TypeError('Failed to fetch'))

  const ada = await openClient(edge.url, { ...device, auth })
  expect([ada.id, ada.userId]).toEqual([id, 'ada'])

  const { lobby } = await openPage('bob')
  await ada.room('lobby').ready
  await expect.poll(() => lobby.peers.map(({ userId }) => userId)).toEqual(['ada'])
})

it('says where the network belongs if the page or the access names it', async () => {
  const advice = 'createBackend(env, { network })'
  await expect(openClient(edge.url, { ...deviceOf('ada'), network: 'acme' })).rejects.toThrow(
    advice,
  )

  const access = { userId: 'ada', network: 'acme' }
  const backend = createBackend(SECRETS, { edge: edge.url })
  const headers = { 'Content-Type': 'application/json' }
  const init = { method: 'POST', headers, body: JSON.stringify({ action: 'connect' }) }
  await expect(backend.authorize(new Request(edge.url, init), access)).rejects.toThrow(advice)
})

it('backs up networks that are not listed', async () => {
  await logIn('ada')
  const { objects } = await getJson('/v1/backup/objects', AS_ADMIN)
  expect(objects).toContainEqual(
    expect.objectContaining({ name: expect.stringMatching(/^acme\//) }),
  )
  expect((await getJson('/v1/backup/objects?network=acme', AS_ADMIN)).objects).not.toEqual([])
})

describe('allowances', () => {
  it('are separate for each user, and for the same user id in two networks', async () => {
    async function writeAs(network: string, userId: string) {
      const dht = await openDht(await enterAsUser(network, userId)).ready
      return codeOf(dht.put(crypto.getRandomValues(new Uint8Array(10))))
    }

    // This is one write for each user.
    await edge.deploy({ vars: { ALLOWANCE_SCALE: '0.000375' } })
    expect(await writeAs('initech', 'user-0')).toBe('none')
    expect(await writeAs('initech', 'user-0')).toBe('quota')

    expect(await writeAs('initech', 'newcomer')).toBe('none')
    expect(await writeAs('umbrella', 'user-0')).toBe('none')
    expect(await getJson('/health', AS_ADMIN)).toMatchObject({ status: 'ok' })
  })

  it('of an address cover all networks of an open edge, where strangers can invent them', async () => {
    const vars = { TOKEN_SECRET: null, NETWORKS: '*', ALLOWANCE_SCALE: '0.00125' }
    await edge.deploy({ vars })
    const url = edge.urlFrom('203.0.113.7')
    async function writeIn(network: string) {
      const dht = await openDht(await openClient(url, { network })).ready
      return codeOf(dht.put(crypto.getRandomValues(new Uint8Array(10))))
    }

    expect([await writeIn('one'), await writeIn('other')]).toEqual(['none', 'quota'])
  })
})
