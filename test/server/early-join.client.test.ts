// Tests `connect().join()`, whose socket opens while the core is still downloading.
// page-size.browser.test.ts checks that real builds have the chunks that this needs.

import { afterAll, afterEach, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { connect } from '../../client/connect.ts'
import type { ConnectOptions, Feature } from '../../client/core/api.ts'
import { DOWNLOAD_TIMEOUT_MS } from '../../client/core/base/lazy-code.ts'
import { EARLY_JOIN_BYTES_MAX, EARLY_JOIN_WAIT_MS } from '../../client/core/edge/early-join.ts'
import { codeOf } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { TOKEN_SECRET } from '../support/tokens.ts'
import { newUser } from '../support/users.ts'
import { Browser } from './login-app.ts'

let edge: LocalEdge
let sockets: WebSocket[] = []
let rooms = 0

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })

  class RecordedSocket extends WebSocket {
    constructor(url: URL, subprotocols: string[]) {
      super(url, subprotocols)
      if (String(url).includes(`/rooms/acme%2F${rooms}?`)) {
        sockets.push(this)
      }
    }
  }

  vi.stubGlobal('WebSocket', RecordedSocket)
}, 90_000)
afterEach(() => vi.restoreAllMocks())
afterAll(() => edge.stop())

async function newLogin(access = {}) {
  const { auth, directory } = await new Browser(edge.url).logIn(newUser(), access)
  return { auth, directory } as ConnectOptions
}

/** Joins a new room, and resolves when the edge has answered. The core is still withheld then. */
async function joinEarly(options: ConnectOptions, joinOptions = {}) {
  const core = Promise.withResolvers<void>()

  // `connect()` awaits the features together with the core, so a slow feature stands in for it.
  const slow = { name: 'slow', load: () => core.promise.then(() => ({})) } as unknown as Feature
  sockets = []

  const name = `acme/${++rooms}`
  const connecting = connect(edge.url, { ...options, features: [slow] })
  const joining = connecting.join(name, joinOptions)
  const outcome = codeOf(joining)
  onTestFinished(async () => {
    core.resolve()
    const waypost = await connecting.catch(() => undefined)
    await waypost?.close()
  })

  await expect.poll(() => sockets[0]?.readyState, { timeout: 10_000 }).toBeGreaterThan(0)
  return { name, core, connecting, joining, outcome, socket: sockets[0] as WebSocket }
}

/** Returns a function that fires the timers of one duration at once. */
function captureTimers(durationMs: number): () => void {
  const spy = vi.spyOn(globalThis, 'setTimeout')
  return () => {
    for (const [ring] of spy.mock.calls.filter(([, ms]) => ms === durationMs)) {
      ring()
    }
  }
}

const isReleased = (socket: WebSocket) => socket.readyState >= WebSocket.CLOSING

it('adopts the socket of a login and its stored identity, with what has arrived on it', async () => {
  const login = await newLogin()

  for (const _visit of ['first', 'second']) {
    const { name, core, connecting, joining } = await joinEarly(login)
    const other = await connect(edge.url, await newLogin())
    const otherJoining = other.join(name)
    await expect.poll(() => sockets[1]?.readyState).toBe(WebSocket.OPEN)

    core.resolve()
    const [room, otherRoom] = await Promise.all([joining, otherJoining])
    const received = new Promise((resolve) => otherRoom.channel('chat').on('message', resolve))
    await expect.poll(() => room.peers.length).toBe(1)
    await room.channel('chat').send('Hello')

    expect(await received).toBe('Hello')
    expect(sockets).toHaveLength(2)
    await Promise.all([other.close(), (await connecting).close()])
  }
})

it('asks for a token once, and does not let the wait delay the clock of the room', async () => {
  const browser = await new Browser(edge.url).logIn(newUser())
  const token = vi.fn(async () => (await browser.ask({ action: 'connect' })).token as string)
  const { core, joining } = await joinEarly({ token })
  await new Promise((resolve) => setTimeout(resolve, 2_000))

  core.resolve()
  const room = await joining

  expect(Date.now() - room.now()).toBeLessThan(1_500)
  expect(token.mock.calls.filter((args) => args.join().startsWith('acme/'))).toHaveLength(1)
  expect(sockets).toHaveLength(1)
})

it('reports a refusal that arrived before the core', async () => {
  const { core, outcome, socket } = await joinEarly(await newLogin({ rooms: ['other'] }))
  await expect.poll(() => socket.readyState).toBe(WebSocket.CLOSED)

  core.resolve()

  expect(await outcome).toBe('not-allowed')
  expect(sockets).toHaveLength(1)
})

it.each(['is late', 'finds a full buffer'])('joins afresh if the core %s', async (problem) => {
  const expire = captureTimers(EARLY_JOIN_WAIT_MS)
  const { core, outcome, socket } = await joinEarly(await newLogin())

  if (problem === 'is late') {
    expire()
  } else {
    socket.dispatchEvent(
      new MessageEvent('message', { data: new ArrayBuffer(EARLY_JOIN_BYTES_MAX) }),
    )
  }

  expect(isReleased(socket)).toBe(true)

  core.resolve()
  expect(await outcome).toBe('none')
})

it.each(['fails', 'hangs'])('releases the socket if a download %s', async (problem) => {
  const expire = captureTimers(DOWNLOAD_TIMEOUT_MS)
  const { core, connecting, outcome, socket } = await joinEarly(await newLogin())

  if (problem === 'hangs') {
    expire()
  } else {
    core.reject(new TypeError('Failed to fetch'))
  }

  expect(await outcome).toBe('edge-unreachable')
  await expect(connecting).rejects.toThrow('a part of the client did not load')
  expect(isReleased(socket)).toBe(true)
})

it.each(['connect', 'join'])('releases the socket at once if %s() is aborted', async (call) => {
  const controller = new AbortController()
  const { signal } = controller
  const options = { ...(await newLogin()), ...(call === 'connect' && { signal }) }
  const { outcome, socket } = await joinEarly(options, call === 'join' ? { signal } : {})

  controller.abort()

  expect(await outcome).toBe('aborted')
  expect(isReleased(socket)).toBe(true)
})

it('counts the timeout of a join from the call, and opens no socket before a password is ready', async () => {
  const { connecting, core } = await joinEarly(await newLogin())
  sockets = []

  const joining = connecting.join(`acme/${++rooms}`, { password: 'secret', timeoutMs: 200 })

  expect(await codeOf(joining)).toBe('timeout')
  expect(sockets).toEqual([])
  core.resolve()
})
