// Tests a client that never reaches an edge: on a server, while its code cannot be downloaded, and
// when it is refused with nobody listening.

import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { createClient } from '../../../client/index.ts'
import { failImportsOf } from '../../support/failing-import.ts'

const edge = 'https://edge.invalid'
const nobodyIsLoggedIn = vi.fn(() => new Response(null, { status: 401 }))

/** Without a page's storage, the client looks for its last user in this folder. */
const login = { auth: nobodyIsLoggedIn, directory: join(tmpdir(), 'waypost-no-identities') }

let logged: unknown[]

beforeEach(() => {
  logged = []
  nobodyIsLoggedIn.mockClear()
  vi.spyOn(console, 'error').mockImplementation((error) => logged.push(error.code))
  vi.spyOn(console, 'warn').mockImplementation((line) => logged.push(line))
})

afterEach(() => {
  vi.useRealTimers()
  vi.restoreAllMocks()
  vi.unstubAllGlobals()
})

describe('on a server', () => {
  it('does nothing, even with a relative URL and a listener', async () => {
    vi.useFakeTimers()
    const room = createClient({ edge: '/edge', ...login }).room('lobby')
    room.channel('chat').on('message', () => {})
    await vi.advanceTimersByTimeAsync(0)

    expect([room.state, vi.getTimerCount(), logged]).toEqual(['loading', 0, []])
    expect(nobodyIsLoggedIn).not.toHaveBeenCalled()
  })

  it('starts when a message is sent', async () => {
    const room = createClient({ edge, ...login }).room('lobby')
    const sending = room.channel('chat').send('Hello')

    await expect(sending).rejects.toMatchObject({ code: 'signed-out' })
  })

  it('starts for an unreliable message too', async () => {
    const room = createClient({ edge, ...login }).room('lobby')
    await room.channel('cursor').send(1, { reliable: false })

    await expect.poll(() => room.error?.code).toBe('signed-out')
  })

  it('rejects a message if the URL is relative, and says why', async () => {
    const chat = createClient({ edge: '/edge' }).room('lobby').channel('chat')
    await expect(chat.send('Hello')).rejects.toThrow('only a page can use a relative one')
  })

  it('starts when a handle is awaited', async () => {
    const room = createClient({ edge, ...login }).room('lobby')

    await expect(room.ready).rejects.toMatchObject({ code: 'signed-out' })
    expect(logged).toEqual([])
  })
})

describe('in a page', () => {
  beforeEach(() => {
    vi.stubGlobal('location', new URL('https://app.invalid'))
  })

  it.each([
    { listener: 'none', expected: ['signed-out'] },
    { listener: 'state', expected: [] },
    { listener: 'onSignedOut', expected: [] },
  ])(
    'logs a refusal once, unless it is heard (listener: $listener)',
    async ({ listener, expected }) => {
      const onSignedOut = vi.fn()
      const options = listener === 'onSignedOut' && { onSignedOut }
      const waypost = createClient({ edge, ...login, ...options })
      const rooms = [waypost.room('lobby'), waypost.room('kitchen')]
      if (listener === 'state') {
        rooms[1]?.on('state', () => {})
      }

      await expect
        .poll(() => onSignedOut.mock.calls.length === (options ? 1 : 0) && waypost.state)
        .toBe('closed')

      expect(rooms.map(({ error }) => error?.code)).toEqual(['signed-out', 'signed-out'])
      expect(waypost.room('later')).toMatchObject({ state: 'closed', error: waypost.error })
      expect(logged).toEqual(expected)
    },
  )

  it('shows a download that fails, and starts once it works', async () => {
    const repair = failImportsOf('client/runtime/debug-log.ts')
    await using waypost = createClient({ edge, debug: { log: () => {} } })

    await expect.poll(() => waypost.state).toBe('offline')
    expect(waypost.error?.message).toContain('a part of the client did not load')
    expect(logged).toEqual([expect.stringMatching(/^Waypost keeps trying: a part of the client/)])

    repair()
    expect(await waypost.ready).toMatchObject({ state: 'online', error: undefined })
  })

  it('closes without an error when its signal aborts', async () => {
    const aborting = new AbortController()
    const waypost = createClient({ edge, signal: aborting.signal })
    const room = waypost.room('lobby')
    aborting.abort()

    await expect(waypost.ready).rejects.toMatchObject({ code: 'aborted' })
    expect([room.state, room.error, logged]).toEqual(['closed', undefined, []])
  })
})
