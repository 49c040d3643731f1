// Tests an application's partyserver classes behind a real edge: routing, limits, tokens, the
// blacklist and metrics.

import { PartySocket } from 'partysocket'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { createToken } from '../../../../client/features/server/index.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { hostileFrames, slowReaders } from '../../../support/compat/attacks.ts'
import { RawSocket } from '../../../support/network/raw-socket.ts'
import { type EdgeVars, LocalEdge } from '../../../support/servers/local-edge.ts'
import { edge as options, wire } from './library.ts'

const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'
const headers = { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' }

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ ...options, vars: { ADMIN_TOKEN }, onLog: () => {} })
})
afterAll(() => edge.stop())

const restart = (vars: EdgeVars) => edge.restart({ ADMIN_TOKEN, ...vars })
const open = (path: string, address?: string) =>
  RawSocket.open(`${edge.url}/parties/${path}`, [], address)

async function closeReasonOf(opening: RawSocket | Promise<RawSocket>): Promise<string> {
  const socket = await opening
  await socket.until(() => socket.closed)
  return socket.closeReason
}

describe('on an open edge', () => {
  it('forwards a request to its room, without the internal headers of the router', async () => {
    const room = { host: `127.0.0.1:${edge.port}`, party: 'chat', room: 'a%20b', path: 'more/path' }
    const init = {
      method: 'POST',
      body: 'hello',
      headers: { 'x-partykit-props': '{"admin":true}' },
    }

    const answer = await PartySocket.fetch(room, init)
    expect(await answer.json()).toEqual({
      room: 'a%20b',
      pathname: '/parties/chat/a%20b/more/path',
      body: 'hello',
      props: null,
    })
  })

  it("does not expose the edge's own Durable Objects as parties", async () => {
    expect((await fetch(`${edge.url}/parties/rooms/lobby`)).status).toBe(404)
    expect(await closeReasonOf(open('main/lobby'))).toContain(
      'set the option party to chat or game-room',
    )
  })

  it('applies the custom limits of a class that does not hibernate, and never passes it a forged user', async () => {
    const [alice] = [await open('game-room/1?waypostUser=forged'), await open('game-room/1')]
    expect(await closeReasonOf(open('game-room/1'))).toMatch(/^edge-busy/)
    alice.send('x'.repeat(100))
    alice.send('x'.repeat(101))
    expect(await closeReasonOf(alice)).toBe('too-large')
    expect(alice.texts).toEqual(['user null', 'x'.repeat(100)])
  })

  it('a socket whose onConnect throws does not count against the limits of the room', async () => {
    for (let i = 0; i < 3; i++) {
      expect(await closeReasonOf(open('game-room/2?fail'))).toMatch(/^Uncaught/)
    }
  })

  it('slow readers that share one IP address cannot make a room restart', async () => {
    const [alice, bob] = [
      await open('chat/big', '203.0.113.1'),
      await open('chat/big', '203.0.113.2'),
    ]
    const readers = await Promise.all(
      Array.from({ length: 55 }, () => open('chat/big', '203.0.113.3')),
    )
    const last = await open('chat/big', '203.0.113.4')

    for (const reader of readers) {
      reader.stopsReading()
    }

    alice.send('x'.repeat(1_000_000))

    for (const honest of [bob, last]) {
      await honest.until(() => honest.texts.length === 1)
    }

    for (const reader of readers) {
      reader.destroy()
    }
  })

  it('closes a socket that floods the room', async () => {
    const mallory = await open('chat/flood')
    for (let i = 0; i < 20; i++) {
      mallory.send('x'.repeat(1_000_000))
    }

    expect(await closeReasonOf(mallory)).toBe('rate-limited')
  })

  it('completes the close handshake if the client sends no close code', async () => {
    const socket = new WebSocket(`ws://127.0.0.1:${edge.port}/parties/chat/close`)
    socket.onopen = () => socket.close()
    expect(
      await new Promise((resolve) => socket.addEventListener('close', resolve)),
    ).toHaveProperty('wasClean', true)
  })

  it('hostile frames and a slow reader do not disturb honest clients', async () => {
    expect((await hostileFrames(wire, edge, 100, 1)).faults).toEqual([])
    expect((await slowReaders(wire, edge, 1)).faults).toEqual([])
  })

  it('/metrics counts the sockets', async () => {
    await open('chat/counted')
    const text = await (await fetch(`${edge.url}/metrics`, { headers })).text()
    expect(text).toMatch(
      /waypost_upgrades_total\{.*route="\/parties\/:server\/:room\/\*",outcome="accepted"/,
    )
  })
})

describe('with other settings', () => {
  it('clients are refused when ORIGINS, FEATURES or the per-address socket limit does not allow them', async () => {
    await restart({ ORIGINS: 'https://app.example', SOCKETS_PER_ADDRESS_MAX: 1 })
    const foreign = await fetch(`${edge.url}/parties/chat/a`, {
      headers: { Origin: 'https://other.example' },
    })
    expect(foreign.status).toBe(403)
    await open('chat/a', '203.0.113.1')
    expect(await closeReasonOf(open('chat/a', '203.0.113.1'))).toMatch(/^edge-busy/)
    await restart({ FEATURES: '' })
    expect(await closeReasonOf(open('chat/a'))).toContain('parties is disabled')
  })

  it('a closed edge requires a token for the room, passes the user to the application, and refuses a blacklisted user', async () => {
    await restart({ TOKEN_SECRET })
    const token = await createToken(TOKEN_SECRET, { userId: 'zoë', rooms: ['parties/game-room/1'] })
    expect((await fetch(`${edge.url}/parties/game-room/1`)).status).toBe(403)
    expect(await closeReasonOf(open(`game-room/2?token=${token}`))).toMatch(/^not-allowed/)
    expect(await closeReasonOf(open(`game-room/%31?token=${token}`))).toMatch(/^not-allowed/)
    const user = await open(`game-room/1?token=${token}`)
    await expect.poll(() => user.texts).toEqual(['user {"userId":"zoë"}'])
    const body = JSON.stringify({ compatUser: 'zoë', reason: 'admin' })
    await fetch(`${edge.url}/network/blacklist`, { method: 'POST', headers, body })
    expect(await closeReasonOf(open(`game-room/1?token=${token}`))).toMatch(/^blacklisted/)
  })

  it('a client that only listens receives nothing after its token has expired, even after hibernation', async () => {
    await restart({ TOKEN_SECRET })
    const expiresAt = new Date(Date.now() + 5_000)
    const listener = await open(`chat/a?token=${await createToken(TOKEN_SECRET, { expiresAt })}`)
    const speaker = await open(`chat/a?token=${await createToken(TOKEN_SECRET, {})}`)

    // An object hibernates after ten idle seconds.
    await new Promise((resolve) => setTimeout(resolve, 13_000))
    speaker.send('secret')
    expect([await closeReasonOf(listener), listener.texts]).toEqual(['lease-ended', []])
  })
})
