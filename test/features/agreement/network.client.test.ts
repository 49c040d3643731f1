// Tests a network-wide agreement with real clients and an edge in workerd.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { type AgreementOptions, openAgreement } from '../../../client/features/agreement/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { getLinks } from '../../../client/host/index.ts'
import { RECENT_DECISIONS } from '../../../protocol/features/agreement/limits.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import type { Report } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { verdictOn } from './signed-history.ts'

const SLOWLY = { timeout: 40_000 }
let edge: LocalEdge
let networks = 0
beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { AGREEMENT_ROOMS: 'waypost/agreement', TEST_AGREEMENT_MEMBER_AGE_MS: 1_200 },
  })
})
afterAll(() => edge.stop())

async function fourMembers(options: AgreementOptions = {}) {
  const network = `voters-${++networks}`
  const open = async () => openAgreement(await openClient(edge.url, { network }), options).ready
  const first = await openClient(edge.url, { network })
  const [ada, bob] = await Promise.all([
    openAgreement(first, options).ready,
    open(),
    open(),
    open(),
  ])
  await expect.poll(() => ada.members.length, SLOWLY).toBe(4)

  return { network, open, first, ada, bob }
}

it('lets the edge choose the members of a network-wide agreement, and lets those members make decisions', {
  timeout: 120_000,
}, async () => {
  const { open, first, ada, bob } = await fourMembers()
  const late = await open()
  await expect.poll(() => late.members.length, SLOWLY).toBe(5)
  const { proof } = await late.propose('motto', 'onwards')
  expect(await verdictOn(proof, bob.id)).toBe('valid')
  expect(await codeOf(ada.updateMembers(ada.members.slice(1)))).toBe('not-allowed')
  await expect.poll(() => ada.error).toBeUndefined()

  // Shortly afterwards, the members open links in their hidden room to compare their latest
  // decision numbers.
  await expect
    .poll(
      () => getLinks(getFeatureHost(first, 'agreement')).all.some(({ isReachable }) => isReachable),
      SLOWLY,
    )
    .toBe(true)
})

it('sends a new peer a snapshot with the newest decision for each key, which is enough for the peer to vote and to reload', {
  timeout: 120_000,
}, async () => {
  const { network, open, ada } = await fourMembers()
  const keys = Array.from({ length: 18 }, (_, at) => `key ${at}`)
  for (const key of keys) {
    await ada.propose(key, 'old')
  }

  for (let count = 0; count < RECENT_DECISIONS; count++) {
    await ada.propose('key 0', count)
  }

  await open()
  await expect.poll(() => ada.members.length, SLOWLY).toBe(5)
  const last = await ada.propose('key 1', 'newest')
  expect(await codeOf(ada.propose('supernodes', []))).toBe('rejected')

  const directory = mkdtempSync(join(tmpdir(), 'waypost-agreement-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))

  for (const visit of ['first', 'second']) {
    const client = await openClient(edge.url, { network, identity: 'eve', directory })
    const late = await openAgreement(client).ready

    for (const key of keys) {
      expect(late.get(key)).toMatchObject({ id: ada.get(key)?.id, number: ada.get(key)?.number })
      expect(await verdictOn(late.get(key)?.proof as Uint8Array, ada.id)).toBe('valid')
    }

    expect(late.get('key 1')?.proof.length).toBe(last.proof.length)
    await expect.poll(() => late.members.length, SLOWLY).toBe(6)
    expect(await verdictOn((await late.propose('key 2', visit)).proof, ada.id)).toBe('valid')
    await expect.poll(() => ada.get('key 2')?.value).toBe(visit)

    if (visit === 'first') {
      await client.close()
    }
  }
})

it('applies the supernodes that a network has agreed on to the topology of each client', {
  timeout: 120_000,
}, async () => {
  const { first, ada, bob } = await fourMembers({ approve: () => true })
  await expect.poll(() => bob.members.length, SLOWLY).toBe(4)
  await expect(ada.propose('supernodes', ['bob'])).rejects.toThrow(/array of peer ids/)
  await bob.propose('supernodes', [first.id])
  await expect
    .poll(() => (first.status().report as Report).connections?.supernodes)
    .toEqual([first.id])
})
