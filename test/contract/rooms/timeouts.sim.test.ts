// Tests sections 4 and 8 of docs/guarantees.md in rooms, with whole clients in virtual time.

import { beforeEach, expect, it } from 'vitest'
import type { ByteStream } from '../../../client/index.ts'
import { createFile } from '../../features/documents/simulated-file.ts'
import { DAY, HOUR, MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { fillRoom, type Member, watch } from '../members.ts'

const FILE_BYTES = 3_000_000

let team: Team
let ada: Member
let bob: Member

beforeEach(async () => {
  team = await startTeam()
  const members = await fillRoom(team)
  ada = members.ada
  bob = members.bob
})

/** Bob has no listener for this request, so it can only time out. */
const askInVain = (options = {}) =>
  watch(ada.tab, () => ada.room.channel('unheard').request('?', { to: bob.id, ...options }))

/** Resolves when Bob has accepted a file, and has received its first bytes. */
async function startTransfer(options = {}) {
  const transfer = { progress: 0, receivedBytes: 0 }
  const onProgress = (fraction: number) => {
    transfer.progress = fraction
  }

  await bob.tab.run(() =>
    bob.chat.on('file', async (offer) => {
      const file = await offer.accept({ onProgress }).catch(() => undefined)
      transfer.receivedBytes = file?.size ?? 0
    }),
  )

  const file = createFile(FILE_BYTES)
  const sending = watch(ada.tab, () => ada.chat.sendFile(file, { to: bob.id, ...options }))
  await team.until(() => transfer.progress > 0)

  return { transfer, sending }
}

it('times out every call of a client that is cut off after 30 seconds', async () => {
  const limits = { timeoutMs: 30 * SECOND } // A handle keeps trying unless it is given a timeout.
  ada.device.goOffline()
  const calls = [
    watch(ada.tab, () => ada.chat.send('hello')),
    watch(ada.tab, () => ada.chat.send('hello', { to: bob.id })),
    watch(ada.tab, () => ada.chat.request('hello', { to: bob.id })),
    watch(ada.tab, () => ada.tab.waypost.room('elsewhere', limits).ready),
    watch(ada.tab, () => team.sdk.openTopic(ada.tab.waypost, 'news', limits).ready),
  ]

  await team.advance(30.1 * SECOND)

  for (const { code } of calls) {
    expect(['timeout', 'edge-unreachable']).toContain(code)
  }
})

it.each([SECOND, 10 * MINUTE])('honours a timeoutMs of %i', async (timeoutMs) => {
  const asking = askInVain({ timeoutMs })

  await team.advance(timeoutMs - 100)
  expect(asking.code).toBe('pending')
  await team.advance(200)
  expect(asking.code).toBe('timeout')
})

it.each([DAY, -DAY])(
  'neither fires nor delays a timeout if the date jumps by %i ms',
  async (ms) => {
    const asking = askInVain()
    await team.advance(SECOND)
    ada.tab.page.dateErrorMs = ms

    await team.advance(28.9 * SECOND)
    expect(asking.code).toBe('pending')
    await team.advance(200)
    expect([asking.code, ada.events, bob.events]).toEqual(['timeout', [], []])
  },
)

it.each([true, false])(
  'replaces its dead socket and its expired token after a sleep (the clock stops: %s)',
  async (stopsClock) => {
    ada.tab.page.sleep(2 * HOUR, stopsClock)
    ada.tab.page.breakConnections({ page: false, edge: true })
    await team.advance(2 * HOUR + 14 * SECOND)

    await ada.tab.run(() => ada.chat.send('good morning', { to: bob.id }))
    await team.until(() => bob.received.includes('good morning'), SECOND)
  },
)

it('times out a file whose receiver stops reading', async () => {
  await bob.tab.run(() => bob.chat.on('file', (offer) => void offer.stream()))
  const file = createFile(10 * FILE_BYTES)
  const sending = watch(ada.tab, () => ada.chat.sendFile(file, { to: bob.id }))

  await team.advance(2 * MINUTE)

  expect(sending.code).toBe('timeout')
})

it('does not time out a file that takes 35 seconds, but makes progress', async () => {
  ada.tab.page.uplink.bytesPerSecond = FILE_BYTES / 35
  const { transfer, sending } = await startTransfer()

  await team.until(() => sending.code !== 'pending')

  expect([sending.code, transfer.receivedBytes]).toEqual(['none', FILE_BYTES])
})

it.each([20 * SECOND, HOUR])('completes an accepted file after an outage of %i ms', async (ms) => {
  const { transfer, sending } = await startTransfer()
  bob.device.goOffline()
  await team.advance(ms)
  expect(sending.code).toBe('pending')

  bob.device.goOnline()
  await team.until(() => sending.code !== 'pending')

  expect([sending.code, transfer.receivedBytes]).toEqual(['none', FILE_BYTES])
})

it('keeps waiting with an accepted file whose receiver has crashed', async () => {
  const { sending } = await startTransfer()

  bob.device.crash()
  await team.advance(HOUR)

  expect([sending.code, ada.events]).toEqual(['pending', ['leave bob']])
})

it('lets a stream stay idle for an hour', async () => {
  const streams: ByteStream[] = []
  await bob.tab.run(() => bob.chat.on('stream', (stream) => void streams.push(stream)))
  const { writable } = await ada.tab.run(() => ada.chat.open({ to: bob.id }))

  await team.advance(HOUR)
  await ada.tab.run(() => writable.getWriter().write(Uint8Array.of(7)))

  const chunk = await bob.tab.run(() => streams[0]?.readable.getReader().read())
  expect([...(chunk?.value ?? [])]).toEqual([7])
})
