// Tests what becomes of the messages, streams and files that are waiting for a member when it loses
// its access to a room, although its link lives on.

import { beforeEach, expect, it } from 'vitest'
import type { PeerLink } from '../../../client/core/link/peer-link.ts'
import type { SecureCarriers } from '../../../client/core/link/secure-carriers.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { DEPARTED_GRACE_MS } from '../../../protocol/core/link/limits.ts'
import { MINUTE, SECOND, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'
import { fieldOf } from '../../support/released.ts'

const SECRET = 'a secret of the vault'
const NEWS = 'news from the lobby'
const LOST_ACCESS = { code: 'peer-unreachable', cause: 'revoked' }

/** More than the link's window, so that some of it is in flight and the rest is queued. */
const LARGE_SECRETS = Array<string>(4).fill(SECRET.repeat(40_000))

const PATIENT = { timeoutMs: 10 * MINUTE }

type Channels = ReadyWaypost | ReadyRoom

const encode = (text: string) => new TextEncoder().encode(text)
const decode = (bytes: Uint8Array) => new TextDecoder().decode(bytes)

/** Resolves to the error of the call, or to undefined if it succeeds. */
const errorOf = (call: Promise<unknown>) =>
  call.then(
    () => undefined,
    (error) => error,
  )

let team: Team
let ada: Tab
let eve: Tab
let vault: ReadyRoom
let evesVault: Channels
/** The rooms that Eve's next token allows. */
let evesRooms: string[]
/** While this is set, the frames of Ada's link to Eve are lost. */
let isStalled: boolean
/** What that link has transmitted, before encryption. */
let transmitted: string

const join = (tab: Tab, name: string) => tab.run((waypost) => waypost.room(name).ready)

beforeEach(async () => {
  team = await startTeam()
  evesRooms = ['vault', 'lobby']
  const token = () => {
    const expiresAt = new Date(team.world.nowMs + MINUTE)
    return team.token({ userId: 'eve', rooms: evesRooms, expiresAt })
  }

  ada = await team.device('ada').open({ features: [] })
  eve = await team.device('eve').open({ features: [], token })
  vault = await join(ada, 'vault')
  evesVault = await join(eve, 'vault')
  await team.until(() => vault.peers.length === 1)

  isStalled = false
  transmitted = ''
  const link = team.sdk.getClient(ada.waypost).findRecipient(eve.waypost.id, 'send') as PeerLink
  const { keys } = fieldOf(link, '#secure') as SecureCarriers
  const seal = keys.seal.bind(keys)
  keys.seal = (packet) => {
    transmitted += isStalled ? '' : decode(packet)
    return seal(isStalled ? new Uint8Array() : packet)
  }
})

/** Keeps the link alive outside the application's rooms, as a circuit would. */
async function meetInFeature(): Promise<void> {
  const { meet, getFeatureHost } = team.sdk
  for (const tab of [ada, eve]) {
    await tab.run((waypost) => meet(getFeatureHost(waypost, 'echo'), 'waypost/echo'))
  }

  await team.advance(SECOND)
}

/** Removes Eve from the vault, and then lets the link recover. */
async function revokeEve(): Promise<void> {
  evesRooms.shift()
  await team.until(() => vault.peers.length === 0)

  isStalled = false
  await team.advance(MINUTE)
}

/** Opens a stream from Ada to Eve, who reads it. */
async function openStream(adas: Channels, eves: Channels) {
  const received = { text: '' }
  const write = (bytes: Uint8Array) => {
    received.text += decode(bytes)
  }
  await eve.run(() =>
    eves.channel('data').on('stream', ({ readable }) => {
      void errorOf(readable.pipeTo(new WritableStream({ write })))
    }),
  )

  const stream = await ada.run(() => adas.channel('data').open({ to: eve.waypost.id, ...PATIENT }))
  return { writer: stream.writable.getWriter(), received }
}

/** Starts calls in Ada's tab. The result fills with their errors as they settle. */
async function startCalls(calls: () => Promise<unknown>[]): Promise<unknown[]> {
  const errors: unknown[] = []
  await ada.run(() => {
    for (const call of calls()) {
      void errorOf(call).then((error) => errors.push(error))
    }
  })

  await team.advance(SECOND)
  return errors
}

const sendTo = (channels: Channels, text: string) =>
  channels.channel('chat').send(text, { to: eve.waypost.id, ...PATIENT })

it("withdraws the room's messages, and delivers those of another room in order", async () => {
  const [lobby, evesLobby] = [await join(ada, 'lobby'), await join(eve, 'lobby')]
  const received: unknown[] = []
  await eve.run(() => evesLobby.channel('chat').on('message', (text) => void received.push(text)))
  await team.advance(SECOND)

  isStalled = true
  const before = await startCalls(() => [sendTo(lobby, 'before')])
  const secrets = await startCalls(() => LARGE_SECRETS.map((text) => sendTo(vault, text)))
  const after = await startCalls(() => [sendTo(lobby, 'after'), sendTo(ada.waypost, NEWS)])
  await revokeEve()

  expect(transmitted.includes(SECRET)).toBe(false)
  expect(secrets).toMatchObject(LARGE_SECRETS.map(() => LOST_ACCESS))
  expect([...before, ...after]).toEqual([undefined, undefined, undefined])
  expect(received).toEqual(['before', 'after'])
})

it('withdraws a broadcast, and a message whose call has already timed out', async () => {
  await meetInFeature()

  isStalled = true
  await startCalls(() => [
    vault.channel('chat').send(SECRET, { to: eve.waypost.id, timeoutMs: SECOND }),
    vault.channel('chat').send(SECRET, PATIENT),
  ])
  await revokeEve()

  expect(transmitted.includes(SECRET)).toBe(false)
})

it("ends the room's streams, and leaves intact one that shares their messages", async () => {
  const [lobby, evesLobby] = [await join(ada, 'lobby'), await join(eve, 'lobby')]
  const secret = await openStream(vault, evesVault)
  const aborted = await openStream(vault, evesVault)
  const news = await openStream(lobby, evesLobby)

  isStalled = true
  await startCalls(() => [aborted.writer.write(encode(SECRET)).then(() => aborted.writer.abort())])
  const errors = await startCalls(() => {
    for (let count = 0; count < 100; count++) {
      void errorOf(secret.writer.write(encode(SECRET)))
      void errorOf(news.writer.write(encode(NEWS)))
    }

    return [secret.writer.closed]
  })
  await revokeEve()

  expect(transmitted.includes(SECRET)).toBe(false)
  expect(errors).toMatchObject([LOST_ACCESS])
  expect(news.received.text).toBe(NEWS.repeat(100))
})

it("withdraws the content of the client's own channels with the last room", async () => {
  await meetInFeature()
  const { writer } = await openStream(ada.waypost, eve.waypost)

  isStalled = true
  const errors = await startCalls(() => [
    sendTo(ada.waypost, SECRET),
    writer.write(encode(SECRET)).then(() => writer.closed),
  ])
  await revokeEve()

  expect(transmitted.includes(SECRET)).toBe(false)
  expect(errors).toMatchObject([LOST_ACCESS, LOST_ACCESS])
})

it('fails a file with the true cause, instead of waiting to resume it', async () => {
  await meetInFeature()
  await eve.run(() => evesVault.channel('data').on('file', (file) => void errorOf(file.accept())))

  const onProgress = () => {
    isStalled = true
  }
  const options = { to: eve.waypost.id, onProgress, ...PATIENT }
  const errors = await startCalls(() => [
    vault.channel('data').sendFile(new Blob(LARGE_SECRETS), options),
  ])
  await team.until(() => isStalled)
  await revokeEve()

  expect(transmitted.includes(SECRET)).toBe(false)
  expect(errors).toMatchObject([LOST_ACCESS])
})

it('ends the streams of a member that leaves early, so that it cannot be revoked', async () => {
  await meetInFeature()
  const inVault = await openStream(vault, evesVault)
  const outside = await openStream(ada.waypost, eve.waypost)
  const errors = await startCalls(() => [inVault.writer.closed, outside.writer.closed])

  // Eve's modified client keeps its streams open.
  const { streams } = team.sdk.getClient(eve.waypost).peering!
  Object.assign(streams ?? {}, { closeRoom() {}, onDeparted() {} })
  await eve.run(() => evesVault.close())
  await team.advance(DEPARTED_GRACE_MS + SECOND)

  expect(errors).toMatchObject([{ code: 'peer-unreachable' }, { code: 'peer-unreachable' }])
})

it('withdraws the messages for a member whose device is removed after it has left', async () => {
  await meetInFeature()

  isStalled = true
  const errors = await startCalls(() => [sendTo(vault, SECRET)])
  await eve.run(() => evesVault.close())

  const phone = await team.device('eve', 'phone').open()
  const laptopId = await eve.run((waypost) => team.sdk.getUsers(waypost).deviceId())
  await phone.run((waypost) => team.sdk.removeDevice(waypost, laptopId))
  await team.advance(10 * SECOND)

  expect(errors).toMatchObject([LOST_ACCESS])
})

it('opens no stream to a member that has left while the code for streams was loading', async () => {
  await meetInFeature()
  const client = team.sdk.getClient(ada.waypost)
  const open = client.openStream.bind(client)
  const download = Promise.withResolvers<void>()
  client.openStream = (endpoint) => download.promise.then(() => open(endpoint))

  const options = { to: eve.waypost.id, metadata: { SECRET } }
  const errors = await startCalls(() => [
    vault.channel('data').sendFile(new Blob(['text']), options),
  ])
  await revokeEve()
  await startCalls(() => [Promise.resolve(download.resolve())])

  expect(transmitted.includes(SECRET)).toBe(false)
  expect(errors).toMatchObject([{ code: 'peer-unreachable' }])
})

it("withdraws nothing if a member gets a removed device revoked under Eve's session", async () => {
  const laptop = await team.device('mallory').open()
  const phone = await team.device('mallory', 'phone').open()
  const removedPeer = team.sdk.getClient(laptop.waypost).parts.identity.bytes
  const laptopId = await laptop.run((waypost) => team.sdk.getUsers(waypost).deviceId())
  await join(laptop, 'vault')
  await join(phone, 'vault')

  isStalled = true
  const errors = await startCalls(() => [sendTo(vault, SECRET)])

  // On its next join, Mallory's modified client tells the edge that it awaits this endpoint.
  const { session } = team.sdk.getClient(eve.waypost).parts.identity
  const room = team.sdk.getClient(phone.waypost).peering?.findRoom('vault')
  const forged = { peer: removedPeer, session, credentials: new Uint8Array() }
  Object.assign(room?.connection.machine.roster ?? {}, { missing: () => [forged] })
  phone.device.goOffline()
  phone.device.goOnline()
  await team.advance(5 * SECOND)
  await phone.run((waypost) => team.sdk.removeDevice(waypost, laptopId))
  await team.advance(10 * SECOND)

  isStalled = false
  await team.until(() => errors.length > 0)
  expect(errors).toEqual([undefined])
})
