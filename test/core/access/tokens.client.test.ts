// Tests real clients against an edge that requires access tokens.

import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { exportJWK, generateKeyPair, type JWTPayload, SignJWT, UnsecuredJWT } from 'jose'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { type Access, createToken } from '../../../client/core/login/create-token.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { meet } from '../../../client/host/meet.ts'
import { WaypostError } from '../../../client/index.ts'
import { getClient } from '../../../client/runtime/client.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { reportOf } from '../../support/clients/report.ts'
import {
  CLOSED,
  TOKEN_SECRET,
  TokenEndpoint,
  withAccess,
  withAccessFor,
} from '../../support/clients/tokens.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const keys = { ES256: await generateKeyPair('ES256'), EdDSA: await generateKeyPair('EdDSA') }
const jwks = {
  keys: await Promise.all(Object.values(keys).map(({ publicKey }) => exportJWK(publicKey))),
}
let downloads = 0
const keyServer = createServer((_, response) => {
  downloads++
  response.end(JSON.stringify(jwks))
})
let edge: LocalEdge

beforeAll(async () => {
  await new Promise<void>((resolve) => keyServer.listen(0, '127.0.0.1', resolve))
  const TOKEN_JWKS_URL = `http://127.0.0.1:${(keyServer.address() as AddressInfo).port}`
  edge = await LocalEdge.start({
    vars: { ...CLOSED, TOKEN_JWKS_URL },
  })
})
afterAll(async () => {
  await edge.stop()
  keyServer.close()
})

const exp = Math.floor(Date.now() / 1_000) + 3_600
const ours = (access: Access) => withAccess(access).token
const signed = (alg: 'HS256' | keyof typeof keys, payload: JWTPayload) => () =>
  new SignJWT(payload)
    .setProtectedHeader({ alg })
    .sign(alg === 'HS256' ? utf8(TOKEN_SECRET) : keys[alg].privateKey)

it.each([
  ['the exact room name', ours({ rooms: ['team-7'], network: 'default' })],
  ['a room prefix', ours({ rooms: ['team-*'] })],
  ['an HS256 signature from another library', signed('HS256', { exp })],
  ['an ES256 signature', signed('ES256', { exp, aud: 'waypost' })],
  ['an EdDSA signature', signed('EdDSA', { exp, aud: ['other', 'waypost'] })],
])('a token with %s grants access to the room', async (_, token) => {
  expect((await (await openClient(edge.url, { token })).room('team-7').ready).state).toBe('online')
})

it.each([
  ['no content', () => '', 'needs a token'],
  ['access to other rooms only', ours({ rooms: ['team', 'team-70', 'x*'] }), 'not join'],
  ['access to another network only', ours({ network: 'other' }), 'this network'],
  ['no right to join', ours({ rights: ['mail'] }), "right 'join'"],
  ['an expiry in the past', ours({ expiresAt: new Date(1e12) }), 'expired'],
  ['no expiry', signed('HS256', {}), '`exp`'],
  ['a signature from another secret', () => createToken('x'.repeat(32), {}), 'invalid token'],
  ['no signature', () => new UnsecuredJWT({ exp }).encode(), 'invalid token'],
  ['another audience', signed('ES256', { exp, aud: 'other' }), 'another audience'],
  [
    'an audience meant for password resets',
    signed('HS256', { exp, aud: 'password-reset' }),
    'another audience',
  ],
  ['a `rooms` claim that is not a list', signed('HS256', { exp, rooms: null }), 'rooms must be'],
  ['status 403 from the token endpoint', () => new Response('', { status: 403 }), 'status 403'],
])('room() reports the reason when it rejects a token with %s', async (_, token, reason) => {
  const joining = (await openClient(edge.url, { token })).room('team-7').ready
  await expect(joining).rejects.toMatchObject({
    code: 'not-allowed',
    message: expect.stringContaining(reason),
  })
})

it.each([502, 'throws'] as const)(
  'room() tries again if the token endpoint fails at first (%s)',
  async (status) => {
    const endpoint = new TokenEndpoint(status)
    const joining = (await openClient(edge.url, { token: endpoint.token })).room(newRoom()).ready
    await expect.poll(() => endpoint.requests).toBeGreaterThan(1)
    endpoint.status = 200
    expect((await joining).state).toBe('online')
  },
)

it.each([
  [502, 'token() failed: status 502'],
  ['throws', 'token() failed: Failed to fetch'],
  ['hangs', 'token() failed: it has not answered'],
] as const)(
  'the timeout error of room() names the cause if the token endpoint keeps failing (%s)',
  async (status, cause) => {
    const waypost = await openClient(edge.url, { token: new TokenEndpoint(status).token })

    // On a slow machine, a call can time out before it has asked for a token.
    const attempt = () =>
      waypost.room(newRoom(), { timeoutMs: 300 }).ready.catch((error: unknown) => error)
    await expect.poll(attempt).toMatchObject({
      code: 'edge-unreachable',
      message: expect.stringContaining(cause),
    })
  },
)

it('status() reports an ended login until token() succeeds again, but not the refusal of one room', async () => {
  const endpoint = new TokenEndpoint(403)
  const waypost = await openClient(edge.url, { token: endpoint.token })
  const errors: unknown[] = []
  waypost.on('status', ({ error }) => errors.push(error))
  expect([await codeOf(waypost.room(newRoom()).ready), waypost.status().error]).toEqual([
    'not-allowed',
    undefined,
  ])
  endpoint.status = 401
  expect(await codeOf(waypost.room(newRoom()).ready)).toBe('not-allowed')
  await expect
    .poll(() => errors.at(-1))
    .toMatchObject({ code: 'not-allowed', message: 'the login has ended' })
  endpoint.status = 200
  await waypost.room(newRoom()).ready
  await expect.poll(() => errors.at(-1)).toBeUndefined()
})

it('a token() that throws not-allowed is called only once, even if the client has several edges', async () => {
  const refusal = new WaypostError('not-allowed', 'your trial has ended')
  const token = vi.fn(() => Promise.reject(refusal))
  const waypost = await openClient([edge.url, 'http://127.0.0.1:9'], { token })
  await expect.poll(() => reportOf(waypost).edges).toHaveLength(2)
  await expect(waypost.room('team-7').ready).rejects.toBe(refusal)
  expect(token.mock.calls).toEqual([['team-7']])
})

it('room() reports a cryptographic failure on this device instead of blaming the edge', async () => {
  const waypost = await openClient(edge.url, withAccess({}))
  const failure = new DOMException('Ed25519 is not supported', 'NotSupportedError')
  vi.spyOn(getClient(waypost).parts.identity.key, 'signCompact').mockRejectedValue(failure)
  await expect(waypost.room(newRoom()).ready).rejects.toMatchObject({
    code: 'unsupported',
    cause: failure,
  })
})

it('createToken rejects a short secret, a misspelt field and oversized claims', async () => {
  await expect(createToken('short', {})).rejects.toThrow('32 characters')
  await expect(createToken(TOKEN_SECRET, { room: ['a'] } as Access)).rejects.toThrow(
    "unknown field 'room'",
  )
  await expect(createToken(TOKEN_SECRET, { claims: { a: 'a'.repeat(600) } })).rejects.toThrow(
    '512 bytes',
  )
})

it('a request for TURN credentials needs a token in addition to the pass', async () => {
  const statusFor = async (options = {}) =>
    (await getFeatureHost(await openClient(edge.url, options), 'test').edge.fetch('v1/turn')).status
  expect([await statusFor(), await statusFor(withAccess({}))]).toEqual([403, 200])
})

it('tokens signed with unknown keys cause at most one key download every five seconds', async () => {
  const token = () =>
    new SignJWT({ exp })
      .setProtectedHeader({ alg: 'ES256', kid: 'unknown' })
      .sign(keys.ES256.privateKey)
  const host = getFeatureHost(await openClient(edge.url, { token }), 'test')
  const [before, startMs] = [downloads, Date.now()]
  const answers = await Promise.all(
    Array.from({ length: 20 }, () => host.edge.fetch('v1/turn', { withPass: true })),
  )
  expect(answers.filter(({ ok }) => ok)).toEqual([])
  expect(downloads - before).toBeLessThanOrEqual(1 + (Date.now() - startMs) / 5_000)
})

it('members see each other’s user id and claims', async () => {
  const user = { userId: 'zoë', claims: { role: '✎' } }
  const [zoe, bob] = [
    await openClient(edge.url, withAccess(user)),
    await openClient(edge.url, withAccess({ userId: 'bob' })),
  ]
  const first = await zoe.room(newRoom()).ready
  expect(first.self.claims).toEqual(user.claims)
  expect(await bob.room(first.name).ready).toMatchObject({
    self: { claims: undefined },
    peers: [user],
  })
  await expect.poll(() => first.peers).toMatchObject([{ userId: 'bob' }])
  bob.channel('who').on('message', (_, { from }) => from)

  // Claims belong to a room, so the client's own channels have none on any path.
  expect(await zoe.channel('who').request('', { to: bob.id })).toEqual({
    id: zoe.id,
    userId: 'zoë',
  })
})

it('a spectator receives messages, but cannot send or publish presence, even with a modified client', async () => {
  const [player, spectator] = [
    await openClient(edge.url, withAccess({})),
    await openClient(edge.url, withAccess({ rights: ['join'] })),
  ]
  const stage = await player.room(newRoom()).ready
  const seats = await spectator.room(stage.name, { presence: { name: 'Eve' } }).ready
  const received: unknown[] = []

  for (const owner of [stage, player]) {
    owner.channel('chat').on('message', (text) => received.push(text))
    owner.channel('chat').on('file', (file) => void file.accept())
  }

  const sendAll = () =>
    Promise.all(
      [seats, spectator].flatMap((owner) => [
        codeOf(owner.channel('chat').send('boo', { to: player.id })),
        codeOf(owner.channel('chat').sendFile(new Blob(['boo']), { to: player.id })),
      ]),
    )

  expect(await sendAll()).toEqual(Array(4).fill('not-allowed'))
  peeringOf(spectator).findConnection(stage.name)?.machine.roster.access.clear()
  expect(await sendAll()).toEqual(Array(4).fill('not-allowed'))
  seats.channel('chat').on('message', (text) => `got ${text}`)
  expect(await stage.channel('chat').request('it', { to: spectator.id })).toBe('got it')
  expect(received).toEqual([])
  expect(stage.peers.map(({ presence }) => presence)).toEqual([{}])
})

it('an expiring token is renewed without reconnecting, and a member that cannot get a new token is removed', async () => {
  let tokens = 0
  const token = () => {
    tokens++
    return withAccessFor(4_000).token()
  }
  const renewing = await (await openClient(edge.url, { token })).room(newRoom()).ready
  const expiring = await (await openClient(edge.url, withAccessFor(5_000))).room(renewing.name)
    .ready
  const states: string[] = []
  renewing.on('state', (state) => states.push(state))
  const error = await new Promise((resolve) =>
    expiring.on('state', (_, error) => error && resolve(error)),
  )
  expect(error).toMatchObject({ code: 'not-allowed', message: expect.stringContaining('expired') })
  await expect.poll(() => tokens).toBeGreaterThan(2)
  expect([states, renewing.peers]).toEqual([[], []])
})

it('a peer that has left the room cannot exchange messages with the application through a shared internal room', async () => {
  const [ada, eve] = [
    await openClient(edge.url, withAccess({})),
    await openClient(edge.url, withAccess({})),
  ]
  for (const client of [ada, eve]) {
    await meet(getFeatureHost(client, 'test'), 'waypost/test').wait()
  }

  const received: unknown[] = []
  ada.channel('chat').on('message', (text) => received.push(text))
  const room = await ada.room(newRoom()).ready
  const hers = await eve.room(room.name).ready
  await expect.poll(() => room.peers.length).toBe(1)
  await eve.channel('chat').send('inside', { to: ada.id })
  await hers.close()
  await expect.poll(() => room.peers).toEqual([])

  eve.channel('chat').on('message', (text) => received.push(text))
  expect(await codeOf(ada.channel('chat').send('secret', { to: eve.id }))).toBe('peer-unreachable')

  // An honest client would not send either, so Eve modifies hers.
  const linkToAda = peeringOf(eve).links.findByPeer(getFeatureHost(ada, 'test').self.id)
  Object.defineProperty(linkToAda, 'access', { value: undefined })
  expect(await codeOf(eve.channel('chat').send('outside', { to: ada.id }))).toBe('not-allowed')
  expect(received).toEqual(['inside'])
})

it("a token's rooms apply to the name of a room with a password", async () => {
  const name = newRoom()
  const join = async (userId: string, rooms: string[]) =>
    (await openClient(edge.url, withAccess({ userId, rooms }))).room(name, { password: 'right' })
      .ready
  await join('ada', [name])
  const room = await join('bob', [name])
  await expect.poll(() => room.peers).toMatchObject([{ userId: 'ada' }])
  expect(await codeOf(join('eve', ['another']))).toBe('not-allowed')
})

it('a spectator who enters an empty room with a password does not lock the team out', async () => {
  const name = newRoom()
  const spectator = await openClient(edge.url, withAccess({ userId: 'eve', rights: ['join'] }))
  const evesRoom = await spectator.room(name, { password: 'mine now' }).ready

  await (await openClient(edge.url, withAccess({ userId: 'ada' }))).room(name).ready
  const room = await (await openClient(edge.url, withAccess({ userId: 'bob' }))).room(name).ready
  await expect.poll(() => room.peers).toMatchObject([{ userId: 'ada' }])
  expect(evesRoom.peers).toEqual([])
})

it('a member is shown as reconnecting, not as having left, if its token endpoint is down when its access expires', async () => {
  let isDown = false
  const token = () =>
    isDown ? Promise.reject(new Error('status 502')) : withAccessFor(2_000).token()
  const watcher = await (await openClient(edge.url, withAccess({}))).room(newRoom()).ready
  const room = await (await openClient(edge.url, { token })).room(watcher.name).ready
  const received: unknown[] = []
  room.channel('chat').on('message', (text) => received.push(text))
  await expect.poll(() => watcher.peers.length).toBe(1)
  const events: string[] = []

  for (const event of ['join', 'leave'] as const) {
    watcher.on(event, () => events.push(event))
  }

  isDown = true
  await expect.poll(() => watcher.peers[0]?.state).not.toBe('connected')
  expect(watcher.peers).toMatchObject([{ state: 'reconnecting' }])
  const sending = watcher.channel('chat').send('meanwhile')
  isDown = false
  await sending
  await expect.poll(() => received).toEqual(['meanwhile'])
  expect(events).toEqual([])
})

it('a token that expires before it reaches the edge is replaced', async () => {
  const expired = signed('HS256', { exp: Math.floor(Date.now() / 1_000) - 3_600 })
  let isFirst = true
  const token = (room?: string) => {
    if (room === undefined || !isFirst) {
      return ours({})()
    }

    isFirst = false
    return expired()
  }

  const room = await (await openClient(edge.url, { token })).room(newRoom()).ready
  expect([isFirst, room.state]).toEqual([false, 'online'])
})

it('a client with a token leaves an edge that has lost its secret, and joins no further room', async () => {
  const reopened = await LocalEdge.start({ vars: CLOSED })
  onTestFinished(() => reopened.stop())
  const waypost = await openClient(reopened.url, withAccess({}))
  const room = await waypost.room('team').ready

  await reopened.restart({})

  await expect.poll(() => room.state).toBe('closed')
  await expect(waypost.room('other').ready).rejects.toMatchObject({
    code: 'not-allowed',
    message: expect.stringContaining('the edge is open to everyone'),
    hint: "Set the edge's TOKEN_SECRET, or remove `token`",
  })
})
