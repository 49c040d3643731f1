// Tests how the client keeps mail's secret keys: it uses none twice, and erases the expired ones.

import { afterEach, expect, it, vi } from 'vitest'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import type { FeatureHost } from '../../../client/host/index.ts'
import { PrekeyPublisher } from '../../../client/mail/keys/prekeys.ts'
import { MailState } from '../../../client/mail/keys/state.ts'
import { EnvelopeWriter } from '../../../client/mail/sending/envelope-writer.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import type { SessionRecord } from '../../../protocol/mail/crypto/session.ts'
import type { Part } from '../../../protocol/mail/envelope-content.ts'
import { acquainted, DAY, NOW } from '../crypto/correspondents.ts'

afterEach(() => vi.useRealTimers())

it('erases expired prekeys and the keys of missing messages, even if the peer never writes again', async () => {
  const suite = await openSuite()
  const { alice, bob } = await acquainted(suite)
  await alice.writes(bob, 'lost')
  await bob.reads(await alice.writes(bob, 'received'))
  const storage = memoryStorage()
  const open = () => MailState.open(suite, bob.identity, storage, bob.mailbox)
  const state = await open()
  const address = peerIdText(alice.id)
  await state.update((changes) => {
    state.setPrekeys(bob.prekeys, changes)
    state.updateDevice(
      address,
      { ...state.getDevice(address), sessionRecord: bob.with(alice) as SessionRecord },
      changes,
    )
  })

  const storedKeysAfter = async (days: number) => {
    vi.setSystemTime(NOW + days * DAY)
    await state.eraseExpiredKeys()
    const { prekeys, sessionRecords } = await open()
    const chains = sessionRecords.flatMap(({ sessions }) =>
      sessions.flatMap(({ receivingChains }) => receivingChains),
    )

    return {
      signed: prekeys.signed.length,
      skipped: chains.flatMap(({ skipped }) => skipped).length,
    }
  }

  expect(await storedKeysAfter(29)).toEqual({ signed: 1, skipped: 1 })
  expect(await storedKeysAfter(31)).toEqual({ signed: 1, skipped: 0 })
  expect(await storedKeysAfter(410)).toEqual({ signed: 0, skipped: 0 })
})

it('erases the sessions of a device a month after it has left the list', async () => {
  const suite = await openSuite()
  const { alice, bob } = await acquainted(suite)
  let dateMs = NOW
  const state = await MailState.open(
    suite,
    bob.identity,
    memoryStorage(),
    bob.mailbox,
    () => dateMs,
  )

  const peer = peerIdText(alice.id)
  await state.update((changes) => {
    state.updateDevice(peer, { sessionRecord: bob.with(alice) as SessionRecord }, changes)
    state.applyDeviceList(peer, { devices: [] }, changes)
  })

  const counts: number[] = []
  for (const days of [29, 31]) {
    dateMs = NOW + days * DAY
    await state.eraseExpiredKeys()
    counts.push((await state.storage.list('peer/')).length)
  }

  expect(counts).toEqual([1, 0])
})

it('keeps no envelope for a retry if its session was not stored', async () => {
  const suite = await openSuite()
  const { alice, bob } = await acquainted(suite)
  const state = await MailState.open(suite, bob.identity, memoryStorage(), bob.mailbox, () => NOW)
  const address = peerIdText(alice.id)
  const sessionRecord = bob.with(alice) as SessionRecord
  await state.update((changes) => state.updateDevice(address, { sessionRecord }, changes))

  const randomId = (bytes: number) => toBase64url(suite.random(bytes))
  const header: Part['header'] = {
    id: randomId(16),
    sequenceId: randomId(16),
    ackKey: randomId(32),
    priority: 'normal',
    number: 1,
    oldestNumber: 1,
    expiresAtMs: NOW + DAY,
    predecessors: [],
  }
  const first = { header, index: 0, count: 2, bytes: new Uint8Array(1) }
  const unencodable = { ...first, index: 1, bytes: undefined as never }

  const writer = new EnvelopeWriter({} as FeatureHost, state, vi.fn())
  await expect(writer.sealParts(address, [first, unencodable], undefined)).rejects.toThrow()
  await writer.sealParts(address, [first], undefined)

  // The next envelope would otherwise use the key of the first again.
  expect(state.getDevice(address).sessionRecord).not.toBe(sessionRecord)
})

it('does not postpone the next one-time prekeys for an upload that had none', async () => {
  const suite = await openSuite()
  const { bob } = await acquainted(suite)
  const state = await MailState.open(suite, bob.identity, memoryStorage(), bob.mailbox)
  const uploadPrekeys = vi.fn()
  const publisher = new PrekeyPublisher(state, {
    uploadPrekeys,
    uploadAccessKey: vi.fn(),
    restoreSettings: vi.fn(),
    onEmptied: vi.fn(),
  })

  vi.useFakeTimers({ toFake: ['performance'] })
  await publisher.publish()

  // The mailbox loses its contents too soon for another batch, and gets only the signed prekey.
  vi.advanceTimersByTime(100_000)
  publisher.beginConnection(0)
  await publisher.publish()

  vi.advanceTimersByTime(30_000)
  await publisher.publish()
  expect(uploadPrekeys).toHaveBeenCalledTimes(3)
})
