// Tests `waypost/experimental/private` in Node against a real edge, with nine hops that are also
// users, and thirteen more users. The tests share this network and run concurrently, because each
// one waits for many ticks.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import {
  openPrivateRoutes,
  type PrivateRoutesOptions,
} from '../../../client/experimental/private/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { root } from '../../../scripts/paths.ts'
import { codeOf } from '../../support/clients/clients.ts'
import type { ConnectOptions } from '../../support/clients/connect.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { openPeer, type PrivatePeer, persistedIn, replaceEncryption } from './peers.ts'

/** The timeout is long because a busy machine misses ticks, which causes messages to be resent. */
const PATIENT = { timeoutMs: 200_000 }
/** Outlasts the test, for calls that must fail without waiting for their timeout. */
const FOREVER = { timeoutMs: 3_600_000 }
const until = (check: () => void) =>
  vi.waitFor(check, { timeout: PATIENT.timeoutMs, interval: 200 })
const folder = mkdtempSync(join(tmpdir(), 'waypost-private-'))
const peers: PrivatePeer[] = []
let edge: LocalEdge
let restoreEncryption: () => void

async function open(options: PrivateRoutesOptions = { hop: false }, how?: ConnectOptions) {
  const peer = await openPeer(edge.url, options, how)
  peers.push(peer)
  return peer
}

beforeAll(async () => {
  restoreEncryption = await replaceEncryption()

  // The key lifetime is short, so that keys are rotated during the tests.
  edge = await LocalEdge.start({
    vars: { PRIVATE_TICK_MS: 800, TEST_PRIVATE_KEY_TICKS: 30, NETWORK_VIEW: 'open' },
  })

  for (let i = 0; i < 9; i++) {
    await open({})
  }
})
afterAll(async () => {
  await Promise.all(peers.map(({ waypost }) => waypost.close()))
  await edge?.stop()
  restoreEncryption()
  rmSync(folder, { recursive: true, force: true })
})

it('refuses to send when there are too few users, instead of taking a less private route', {
  timeout: 250_000,
}, async () => {
  const [ada, bob] = peers as [PrivatePeer, PrivatePeer]
  await until(() => expect(bob.routes.status().hops).toBe(9))
  const to = await bob.routes.address(PATIENT)
  await until(() =>
    expect(ada.routes.status()).toMatchObject({ hops: 9, users: 9, isReady: false }),
  )
  await expect(ada.tips.send('too early', { to, ...FOREVER })).rejects.toMatchObject({
    code: 'too-few-peers',
    message: expect.stringMatching(
      /^Private routes need 9 hops and 20 users, but the network has 9 and \d$/,
    ),
    hint: expect.stringContaining('counts as a user'),
  })
  await until(() => expect(ada.routes.error?.message).toMatch(/has 9 and 9$/))
  expect(ada.routes.state).toBe('offline')

  expect(bob.received).toEqual([])
  expect(
    peers
      .map(({ routes }) => routes.status().layer)
      .sort()
      .join(),
  ).toMatch(/^(delivery,){3}(entry,){3}(middle,?){3}$/)

  expect(await (await fetch(`${edge.url}/network/private`)).json()).toEqual({
    hops: 9,
    users: expect.any(Number),
  })
})

describe('private routes with enough peers', { concurrent: true, timeout: 400_000 }, () => {
  const user = (number: number) => peers[9 + number] as PrivatePeer
  beforeAll(async () => {
    for (let i = 0; i < 13; i++) {
      await open({ hop: false, shareAddress: true })
    }

    await until(() => expect(peers.map(({ routes }) => routes.state)).not.toContain('offline'))
  }, PATIENT.timeoutMs)

  it('deliver a message of the maximum size once, and let the recipient reply by peer id', async () => {
    const [ada, bob] = [user(0), user(1)]
    const text = 'x'.repeat(6_950)
    await ada.tips.send(text, { to: await bob.routes.address(PATIENT), ...PATIENT })
    await until(() => expect(bob.received).toMatchObject([{ text, from: ada.waypost.id }]))
    expect(await bob.tips.request('and you?', { to: ada.waypost.id, ...PATIENT })).toBe('AND YOU?')
    expect([ada.received.length, bob.received.length]).toEqual([1, 1])
  })

  it("carry a small model's update, with the code of the recipe", async () => {
    const page = readFileSync(join(root, 'docs/recipes/private-updates.md'), 'utf8')
    const file = join(folder, 'updates.mts')
    writeFileSync(file, /^\/\/ updates\.ts\n.*?(?=^```)/ms.exec(page)?.[0] ?? '')
    const { sendUpdate, onUpdate } = await import(pathToFileURL(file).href)

    const [ada, bob] = [user(11), user(12)]
    const update = crypto.getRandomValues(new Uint8Array(13_258))
    const arrived = new Promise((resolve) =>
      onUpdate(bob.routes, (...args: unknown[]) => resolve(args)),
    )
    await sendUpdate(ada.routes, await bob.routes.address(PATIENT), update)

    expect(await arrived).toEqual([update, ada.waypost.id])
  })

  it('leave a message in the mailbox of a peer that is offline', async () => {
    const carol = await open({ hop: false }, persistedIn(folder, 'carol'))
    const to = await carol.routes.address(PATIENT)
    await carol.waypost.close()
    expect(await user(2).tips.send('while you were out', { to, ...PATIENT })).toMatchObject({
      via: 'mailbox',
    })
    const back = await open({ hop: false }, persistedIn(folder, 'carol'))
    await until(() =>
      expect(back.received).toMatchObject([
        { text: 'while you were out', from: user(2).waypost.id, via: 'mailbox' },
      ]),
    )
  })

  it('reach an online peer through its mailbox if its address names a hop that is gone', async () => {
    const [ada, bob] = [user(7), user(8)]
    const address = Buffer.from(await bob.routes.address(PATIENT), 'base64url')
    const to = toBase64url(address.fill(1, 96, 128))

    await ada.tips.send('the long way', { to, ...PATIENT })
    await until(() =>
      expect(bob.received).toMatchObject([{ text: 'the long way', via: 'mailbox' }]),
    )
  })

  it('reach a room member by its id, and change the access key when that member is blocked', async () => {
    const [ada, bob] = [user(3), user(4)]
    const rooms = [await ada.waypost.room('both').ready, await bob.waypost.room('both').ready]
    await until(() => expect(rooms[0]?.peers).toHaveLength(1))
    await rooms[0]?.channel('hello').send('hello', { to: bob.waypost.id })
    await until(() =>
      expect(codeOf(ada.tips.send('by id', { to: bob.waypost.id, ...PATIENT }))).resolves.toBe(
        'none',
      ),
    )

    await until(() => expect(bob.received).toMatchObject([{ text: 'by id' }]))
    const accessKey = async () =>
      Buffer.from(await bob.routes.address(PATIENT), 'base64url').toString('hex', 64, 96)
    const before = await accessKey()
    await bob.waypost.block(ada.waypost.id)
    await until(async () => expect(await accessKey()).not.toBe(before))
  })

  it('explain what is wrong with an invalid call', async () => {
    const [ada, bob] = [user(5), user(6)]
    const to = await bob.routes.address(PATIENT)
    expect(await codeOf(ada.tips.send('x'.repeat(7_000), { to }))).toBe('too-large')
    expect(await codeOf(ada.tips.send('hi', { to: bob.waypost.id }))).toBe('not-found')
    await expect(ada.tips.send('hi', { to: to.slice(0, 100) })).rejects.toThrow(/not an address/)
    const expired = toBase64url(Buffer.from(to, 'base64url').fill(0, 1_344))
    await expect(ada.tips.send('hi', { to: expired })).rejects.toThrow(/has expired/)
    expect(await codeOf(ada.tips.send('hi', { to, signal: AbortSignal.abort() }))).toBe('aborted')
    expect(() => openPrivateRoutes(ada.waypost, { timeoutMs: 200 })).toThrow(
      /already open with another `shareAddress`/,
    )
    expect(() => openPrivateRoutes(ada.waypost, { hop: 'exit' as 'entry' })).toThrow(
      /hop cannot be 'exit'/,
    )

    const leaver = await open()
    await until(() => expect(leaver.routes.state).toBe('online'))
    const waiting = codeOf(leaver.tips.send('hi', { to }))
    await leaver.routes.close()
    expect(await waiting).toBe('closed')

    const alone = await open({ hop: false }, { network: 'empty' })
    const shortage = { code: 'too-few-peers', message: expect.stringContaining('has 0 and 0') }
    expect(alone.routes).toMatchObject({ state: 'offline', error: shortage })
    await expect(alone.routes.address(FOREVER)).rejects.toMatchObject(shortage)
    await expect(alone.tips.request('hi', { to, ...FOREVER })).rejects.toMatchObject(shortage)
    await alone.routes.close()
    await (await openPrivateRoutes(alone.waypost, { hop: false }).ready).close()
  })
})
