// Crosses the pruning of an agreement and its DAG in Chromium, with an edge in workerd that has its
// default limits.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { RECENT_DECISIONS } from '../../../protocol/features/agreement/limits.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { verdictOn } from './signed-history.ts'

let edge: LocalEdge
let browser: TestBrowser
beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'board' } }),
    TestBrowser.launch(),
  ])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

type Page = Awaited<ReturnType<TestBrowser['page']>>

function openAgreement(page: Page, identity: string) {
  return page.evaluateHandle(
    async ([url, identity]) => {
      const waypost = await sdk.connect(url, { identity })
      const agreement = await sdk.openAgreement(await waypost.room('board').ready).ready
      const openSeats = () =>
        sdk.openDag<string, string>(agreement, 'seats', {
          apply: ({ author, value }, data) => void data.set(value, author),
        }).ready

      return { id: waypost.id, agreement, openSeats }
    },
    [edge.url, identity] as const,
  )
}

it('lets a member return and a newcomer start after the decisions that they missed were pruned', {
  timeout: 180_000,
}, async () => {
  const first = await browser.page()
  const second = await browser.tabBeside(first)
  const ada = await openAgreement(first, 'ada')
  const bob = await openAgreement(second, 'bob')
  const bobId = await bob.evaluate(({ id }) => id)

  await ada.evaluate(async ({ id, agreement, openSeats }, bobId) => {
    await agreement.updateMembers([id, bobId], { validators: [id] })
    await openSeats()
  }, bobId)
  await expect.poll(() => bob.evaluate(({ agreement }) => agreement.members.length)).toBe(2)
  await bob.evaluate(async ({ openSeats }) => void (await (await openSeats()).append('1A')))
  await second.reload()

  const { id, oldProof } = await ada.evaluate(async ({ agreement }, count) => {
    const { proof } = await agreement.propose('round', 0)
    await agreement.propose('chair', 'ada')

    for (let round = 1; round <= count; round++) {
      await agreement.propose('round', round)
    }

    return { id: agreement.id, oldProof: [...proof] }
  }, RECENT_DECISIONS)
  expect(await verdictOn(Uint8Array.from(oldProof), id)).toBe('valid')

  // The second visit starts from what the first one has stored.
  for (const identity of ['bob', 'bob', 'newcomer']) {
    const visitor = await openAgreement(second, identity)
    const { values, proof } = await visitor.evaluate(({ agreement }) => ({
      values: [agreement.get('round')?.value, agreement.get('chair')?.value],
      proof: [...(agreement.get('chair')?.proof ?? [])],
    }))
    expect(values).toEqual([RECENT_DECISIONS, 'ada'])
    expect(await verdictOn(Uint8Array.from(proof), id)).toBe('valid')

    if (identity === 'bob') {
      const owner = await visitor.evaluate(async ({ openSeats }) => {
        const seats = await openSeats()
        await seats.append('2B')
        return seats.data.get('1A')
      })
      expect(owner).toBe(bobId)
    }

    await second.reload()
  }
})
