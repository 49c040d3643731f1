// Tests that the client erases mail's secret keys from its storage once they have expired.

import { afterEach, expect, it, vi } from 'vitest'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { MailState } from '../../../client/mail/state.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import type { SessionRecord } from '../../../protocol/mail/crypto/session.ts'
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
    state.setPeer(
      address,
      { ...state.peer(address), sessionRecord: bob.with(alice) as SessionRecord },
      changes,
    )
  })

  const storedKeysAfter = async (days: number) => {
    vi.setSystemTime(NOW + days * DAY)
    await state.eraseExpiredKeys()
    const { prekeys, sessionRecords } = await open()
    const chains = sessionRecords.flatMap(({ sessions }) =>
      sessions.flatMap(({ receiving }) => receiving),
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
    state.setPeer(peer, { sessionRecord: bob.with(alice) as SessionRecord }, changes)
    state.applyList(peer, { devices: [] }, changes)
  })

  const counts: number[] = []
  for (const days of [29, 31]) {
    dateMs = NOW + days * DAY
    await state.eraseExpiredKeys()
    counts.push((await state.storage.list('peer/')).length)
  }

  expect(counts).toEqual([1, 0])
})
