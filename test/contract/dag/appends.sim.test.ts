// Tests that an append has its id at once, and that repeating it with that id reports its outcome
// and never takes effect twice. The DAG counts tickets, so any repeat would show in its data.

import { describe, expect, it } from 'vitest'
import type { DagOptions } from '../../../client/features/dag/index.ts'
import { errorCode, MINUTE, type Sdk, SECOND, startTeam, type Tab } from '../../sim/clients/team.ts'
import { numbers, watch } from '../members.ts'
import type * as Dags from './sdk.ts'

/** A vertex expires after 32 checkpoints, and members keep no older vertices. */
const LONG_ABSENCE_CHECKPOINTS = 34

const TICKETS: DagOptions<string, number> = {
  validate: ({ value }) => value !== 'invalid',
  apply: ({ value }, data) =>
    value !== 'sold out' && Boolean(data.set(value, (data.get(value) ?? 0) + 1)),
}

/** Ada only appends. Bob and Cy vote, so nothing becomes final without both. */
async function startShop(dagOptions = TICKETS) {
  const team = await startTeam({
    vars: { FEATURES: '*', AGREEMENT_ROOMS: 'shop' },
    entries: ['test/contract/dag/sdk.ts'],
  })
  const sdk = team.sdk as Sdk & typeof Dags

  const enter = async (userId: string) => {
    const tab = await team.device(userId).open()
    await tab.run((waypost) => waypost.room('shop').ready)
    return tab
  }
  const tabs = [await enter('ada'), await enter('bob'), await enter('cy')] as const
  const members = tabs.map(({ waypost }) => waypost.id)

  const open = (tab: Tab) =>
    tab.run((waypost) => {
      const options = { members, validators: members.slice(1) }
      const agreement = sdk.openAgreement(waypost.room('shop'), options)
      agreement.on('problem', () => {})

      const dag = sdk.openDag(agreement, 'tickets', dagOptions)
      const finalIds: string[] = []
      const vertexIds = new Set<string>()
      dag.on('final', ({ id, vertexId }) => vertexIds.add(vertexId) && finalIds.push(id))

      const append = (value: string, options = {}) => tab.run(() => dag.append(value, options))
      return { tab, agreement, dag, finalIds, vertexIds, append }
    })

  const [ada, bob, cy] = [await open(tabs[0]), await open(tabs[1]), await open(tabs[2])]
  await team.advance(5 * SECOND)

  /** Resolves to the ids of Ada's appends once they have timed out. */
  const timeOut = (...values: string[]) =>
    ada.tab.run(async () => {
      const calls = values.map((value) => ada.dag.append(value))
      expect(await Promise.all(calls.map(errorCode))).toEqual(values.map(() => 'timeout'))
      return calls.map(({ id }) => id)
    })

  const passCheckpoints = async () => {
    for (const _ of numbers(LONG_ABSENCE_CHECKPOINTS)) {
      await bob.append('other')
    }
  }

  return { team, sdk, ada, bob, cy, open, timeOut, passCheckpoints }
}

it('gives an append its id before the DAG is ready, and uses it in events and proofs', async () => {
  const { team, sdk, ada, bob } = await startShop()

  const { id, result } = await ada.tab.run(async (waypost) => {
    const dag = sdk.openDag(sdk.openAgreement(waypost.room('shop')), 'tickets', TICKETS)
    const appending = dag.append('opera')
    expect(dag.state).toBe('loading')
    return { id: appending.id, result: await appending }
  })
  await team.advance(SECOND)

  const verified = ada.tab.run(() => sdk.verifyVertex(result.proof!, ada.agreement.id!, 'tickets'))
  expect([result.id, (await verified).id, bob.finalIds]).toEqual([id, id, [id]])
})

it('books once if an append is repeated before it is final, in another tab or after a reload', async () => {
  const { team, ada, bob, cy, open, timeOut } = await startShop()
  await cy.tab.close()
  const [id] = await timeOut('opera')

  const tabs = [await open(await ada.tab.reload()), await open(await ada.tab.device.open())]
  const retries = tabs.map(({ tab, dag }) =>
    watch(tab, () => dag.append('opera', { id: id!, timeoutMs: 5 * MINUTE })),
  )
  await team.advance(10 * SECOND)
  await open(await cy.tab.device.open())
  await team.advance(2 * MINUTE)

  expect(retries).toEqual([{ code: 'none' }, { code: 'none' }])
  expect([bob.dag.data.get('opera'), bob.finalIds]).toEqual([1, [id]])
})

it('reports the outcomes of appends that became final long before their author returned', async () => {
  const { team, ada, bob, cy, open, timeOut, passCheckpoints } = await startShop()
  await cy.tab.close()
  const [accepted, declined] = await timeOut('opera', 'sold out')
  ada.tab.crash()

  await open(await cy.tab.device.open())
  await team.until(() => bob.finalIds.length === 2)
  await passCheckpoints()

  const back = await open(await ada.tab.device.open())
  expect(await back.append('opera', { id: accepted })).toMatchObject({ id: accepted })
  expect(await errorCode(back.append('sold out', { id: declined }))).toBe('declined')

  await team.advance(10 * SECOND)
  expect([back.dag.data.get('opera'), bob.dag.data.get('opera')]).toEqual([1, 1])
})

it('books once if a vertex expires while its author is offline and still waiting', async () => {
  const { team, ada, bob, passCheckpoints } = await startShop()
  ada.tab.device.goOffline()
  await team.advance(2 * MINUTE)

  const waiting = watch(ada.tab, () => ada.dag.append('opera', { timeoutMs: 30 * MINUTE }))
  await passCheckpoints()
  ada.tab.device.goOnline()

  await team.until(() => waiting.code !== 'pending')
  await team.advance(10 * SECOND)
  expect([waiting.code, bob.dag.data.get('opera')]).toEqual(['none', 1])
})

it('remembers the last 100 appends of a member, and refuses to repeat an older one', async () => {
  const { ada, bob, passCheckpoints } = await startShop()
  const forgotten = await ada.append('opera')
  const remembered = await ada.append('ballet')
  await ada.tab.run(() => Promise.all(numbers(99).map(() => ada.dag.append('other'))))
  await passCheckpoints()

  expect(await errorCode(ada.append('opera', { id: forgotten.id }))).toBe('not-found')
  expect(await ada.append('ballet', { id: remembered.id })).toMatchObject({ id: remembered.id })
  await bob.append('other')
  expect([bob.dag.data.get('opera'), bob.dag.data.get('ballet')]).toEqual([1, 1])
})

it("does not let a member use up the id of another's append", async () => {
  const { ada, bob } = await startShop()
  const { id } = await bob.append('ballet')

  await ada.append('opera', { id })
  expect([...ada.dag.data.keys()]).toEqual(['ballet', 'opera'])
})

describe('appends that share a vertex', () => {
  it('each have their own outcome', async () => {
    const { team, ada, bob } = await startShop()

    const values = ['opera', 'invalid', 'sold out', 'ballet']
    const codes = await ada.tab.run(() =>
      Promise.all(values.map((each) => errorCode(ada.dag.append(each)))),
    )
    await team.advance(SECOND)

    expect(codes).toEqual(['none', 'rejected', 'declined', 'none'])
    expect([bob.vertexIds.size, [...bob.dag.data.keys()]]).toEqual([1, ['opera', 'ballet']])
  })

  it('each have their own proof', async () => {
    const { sdk, ada } = await startShop()
    const values = ['opera', 'ballet']

    const verified = await ada.tab.run(async () => {
      const results = await Promise.all(values.map((value) => ada.dag.append(value)))
      const { id } = ada.agreement
      return Promise.all(results.map(({ proof }) => sdk.verifyVertex(proof!, id!, 'tickets')))
    })

    expect(verified).toMatchObject(
      values.map((value, index) => ({ value, index, id: ada.finalIds[index] })),
    )
  })

  it('take effect once if they have the same id', async () => {
    const { ada } = await startShop()

    await ada.tab.run(() => {
      const first = ada.dag.append('opera')
      return Promise.all([first, ada.dag.append('opera', { id: first.id })])
    })

    expect(ada.dag.data.get('opera')).toBe(1)
  })

  it('are those of a steady stream, in their order', async () => {
    const { team, ada, bob } = await startShop()

    const ids: string[] = []
    for (const _ of numbers(200)) {
      ada.tab.start(() => ids.push(ada.dag.append('opera').id))
      await team.advance(5)
    }

    await team.until(() => bob.finalIds.length === 200)
    expect(bob.finalIds).toEqual(ids)
    expect(bob.vertexIds.size).toBeLessThan(15)
  })

  it('still reach the validators while nothing is decided', async () => {
    const { team, ada, bob, cy } = await startShop()
    const pending: string[] = []
    bob.dag.on('vertex', ({ value }) => pending.push(value))
    await cy.tab.close()

    for (const value of ['opera', 'ballet']) {
      ada.tab.start(() => errorCode(ada.dag.append(value)))
      await team.advance(100)
    }

    await team.advance(SECOND)
    expect(pending).toEqual(['opera', 'ballet'])
  })
})

it('does not make a lone append wait for a batch', async () => {
  const { team, ada } = await startShop({ ...TICKETS, batchMs: MINUTE })
  await ada.append('opera')
  await team.advance(MINUTE)

  const appending = watch(ada.tab, () => ada.dag.append('ballet'))
  await team.advance(SECOND)

  expect(appending.code).toBe('none')
})

it('accepts no other keys in the agreement of a DAG', async () => {
  const { bob } = await startShop()

  expect(await errorCode(bob.tab.run(() => bob.agreement.propose('junk', 1)))).toBe('rejected')
})

it('accepts no other keys in such an agreement before the DAG is opened again', async () => {
  const { sdk, bob, cy } = await startShop()
  await bob.append('opera')
  const tab = await cy.tab.reload()
  await tab.run((waypost) => {
    const agreement = sdk.openAgreement(waypost.room('shop'))
    agreement.on('problem', () => {})
    return agreement.ready
  })

  expect(await errorCode(bob.tab.run(() => bob.agreement.propose('junk', 1)))).toBe('rejected')
})
