// Tests that an agreement's decisions are final and the same for everyone, that it halts without a
// quorum, and that a group hears when one lost voter would halt it.

import { expect, it, onTestFinished, vi } from 'vitest'
import type { AgreementOptions } from '../../../client/agreement.ts'
import { errorCode, MINUTE, type Sdk, SECOND, startTeam, type Tab } from '../../sim/clients/team.ts'
import { numbers, watch } from '../members.ts'
import type * as Agreements from './sdk.ts'

async function startGroup(size: number, options: AgreementOptions = {}) {
  const team = await startTeam({
    vars: { FEATURES: '*', AGREEMENT_ROOMS: 'board' },
    entries: ['test/contract/agreement/sdk.ts'],
  })
  const sdk = team.sdk as Sdk & typeof Agreements

  const tabs: Tab[] = []
  for (const number of numbers(size)) {
    const tab = await team.device(`user${number}`).open()
    await tab.run((waypost) => waypost.room('board').ready)
    tabs.push(tab)
  }

  const ids = tabs.map(({ waypost }) => waypost.id)
  const open = (tab: Tab) =>
    tab.run(async (waypost) => {
      const problems: string[] = []
      const opening = sdk.openAgreement(waypost.room('board'), { members: ids, ...options })
      opening.on('problem', ({ code }) => problems.push(code))

      return { tab, id: waypost.id, agreement: await opening.ready, problems }
    })

  type Voter = Awaited<ReturnType<typeof open>>
  const voters: Voter[] = []
  for (const tab of tabs) {
    voters.push(await open(tab))
  }

  return { team, sdk, ids, open, voters: voters as [Voter, Voter, Voter, Voter] }
}

it('decides one of two competing proposals, and shows it to everyone with a proof', async () => {
  const { team, sdk, voters } = await startGroup(4)
  const [ada, bob] = voters
  const soup = watch(ada.tab, () => ada.agreement.propose('dish', 'soup'))
  const rice = watch(bob.tab, () => bob.agreement.propose('dish', 'rice'))
  await team.advance(10 * SECOND)
  expect([soup.code, rice.code].sort()).toEqual(['declined', 'none'])

  const visitor = await team.device('visitor').open()
  const { id } = ada.agreement
  const watched = await visitor.run(
    (waypost) => sdk.openAgreement(waypost.room('board'), { id }).ready,
  )
  const winner = soup.code === 'none' ? 'soup' : 'rice'
  const agreements = [watched, ...voters.map(({ agreement }) => agreement)]
  expect(agreements.map((each) => each.get('dish')?.value)).toEqual(Array(5).fill(winner))

  visitor.device.goOffline()
  await visitor.run(async () => {
    const { proof } = watched.get('dish')!
    expect(await sdk.verifyDecision(proof, id)).toMatchObject({ key: 'dish', value: winner })
    expect(await errorCode(sdk.verifyDecision(proof, 'A'.repeat(43)))).toBe('unverified')
  })
})

it('refuses an agreement that has another id, or other founders', async () => {
  const { team, sdk, ids } = await startGroup(4)
  const visitor = await team.device('visitor').open()

  for (const expected of [{ id: 'A'.repeat(43) }, { members: ids.slice(1) }]) {
    const opening = visitor.run(
      (waypost) => sdk.openAgreement(waypost.room('board'), expected).ready,
    )
    expect(await errorCode(opening)).toBe('unverified')
  }
})

it('does not let one member take over while the others have no `approve` function', async () => {
  const { voters } = await startGroup(4)
  const [{ tab, id, agreement }, victim] = voters

  const attempts: (() => Promise<unknown>)[] = [
    () => agreement.propose('owner', id),
    () => agreement.propose(`role/${id}`, 'moderator'),
    () => agreement.updateMembers([id]),
    () => agreement.propose(`ban/${victim.id}`, true),
  ]
  for (const attempt of attempts) {
    expect(await errorCode(tab.run(attempt))).toBe('rejected')
  }

  expect(await tab.run(() => agreement.propose('colour', 'red'))).toMatchObject({ value: 'red' })
})

it('survives one lost voter of four, halts without two, and resumes when one returns', async () => {
  const { team, open, voters } = await startGroup(4)
  const [ada, , cy, dan] = voters
  await dan.tab.close()
  await ada.tab.run(() => ada.agreement.propose('first', 1))

  await cy.tab.close()
  const second = watch(ada.tab, () => ada.agreement.propose('second', 2))
  await team.advance(MINUTE)
  expect([second.code, ada.agreement.error?.code]).toEqual(['timeout', 'too-few-peers'])
  expect(ada.agreement.missing.toSorted()).toEqual([cy.id, dan.id].sort())
  expect([ada.agreement.get('first')?.value, ada.agreement.get('second')]).toEqual([1, undefined])

  await open(await cy.tab.device.open())
  await team.until(() => ada.agreement.get('second')?.value === 2)
  expect(ada.agreement.error).toBeUndefined()
})

it('tells every member whenever the group can no longer survive the loss of a voter', async () => {
  const { team, ids, voters } = await startGroup(4, { approve: () => true })
  const [ada, bob, , dan] = voters
  const decide = async (call: () => Promise<unknown>) => {
    await ada.tab.run(call)
    await team.advance(5 * SECOND)
    return [bob.agreement.isFragile, bob.problems.length]
  }
  const letVote = (count: number) =>
    decide(() => ada.agreement.updateMembers(ids, { validators: ids.slice(0, count) }))

  expect([bob.agreement.isFragile, bob.problems]).toEqual([false, []])
  expect(await letVote(3)).toEqual([true, 1])
  expect(await letVote(2)).toEqual([true, 1])
  expect(await letVote(4)).toEqual([false, 1])
  expect(await decide(() => ada.agreement.propose(`ban/${dan.id}`, true))).toEqual([true, 2])
  expect(ada.problems).toEqual(['too-few-peers', 'too-few-peers'])
})

it('tells a small group when it opens, on the console if nobody listens', async () => {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
  onTestFinished(() => warn.mockRestore())

  const { sdk, voters } = await startGroup(3)
  const [ada] = voters
  expect([ada.problems, warn.mock.calls]).toEqual([['too-few-peers'], []])

  await ada.tab.run((waypost) => sdk.openAgreement(waypost.room('board')).ready)
  expect(warn.mock.calls).toEqual([[expect.stringContaining('cannot survive the loss')]])
})
