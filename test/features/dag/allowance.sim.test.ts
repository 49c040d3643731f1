// Tests a DAG that makes more decisions than its validators' allowances pay for. The client and the
// edge are the real ones.

import { expect, it } from 'vitest'
import { numbered, openFeedCopy } from '../../contract/documents/feed-copy.ts'
import {
  errorCode,
  HOUR,
  MINUTE,
  type Sdk,
  SECOND,
  startTeam,
  type Tab,
} from '../../sim/clients/team.ts'
import type * as Consensus from '../agreement/sdk.ts'

const VALIDATORS = ['ada', 'bob', 'cy', 'dan']
/** This pays for about 10 decisions of each member, and for 35 posts. */
const SMALL_ALLOWANCE = { ALLOWANCE_SCALE: '0.03' }
const STORED_MAX = 11 * VALIDATORS.length
const DECISIONS = 70
/** Without the edge, a decision takes nine trips through the relay. Any wait would add 500 ms. */
const DECISION_MS_MAX = 1_300

/** Four validators and a watcher open a DAG. The first of them makes all the appends. */
async function startBusyDag(vars: object = SMALL_ALLOWANCE) {
  const team = await startTeam({
    vars: { FEATURES: '*', AGREEMENT_ROOMS: '*', ...vars },
    entries: ['test/features/agreement/sdk.ts'],
  })
  const sdk = team.sdk as Sdk & typeof Consensus

  const tabs: Tab[] = []
  for (const user of [...VALIDATORS, 'watcher']) {
    const tab = await team.device(user).open()
    await tab.run((waypost) => waypost.room('board').ready)
    tabs.push(tab)
  }

  const members = tabs.map(({ waypost }) => waypost.id)
  const options = { members, validators: members.slice(0, VALIDATORS.length), approve: () => true }
  const apply = (_: unknown, data: Map<string, number>) =>
    void data.set('count', (data.get('count') ?? 0) + 1)

  const beginOpening = (tab: Tab) =>
    tab.run(async (waypost) => {
      const agreement = sdk.openAgreement(waypost.room('board'), options)
      agreement.on('problem', () => {})
      return { tab, agreement, dag: sdk.openDag(agreement, 'count', { apply }) }
    })

  const open = async (tab: Tab) => {
    const peer = await beginOpening(tab)
    await tab.run(() => peer.dag.ready)
    return peer
  }

  const peers = await Promise.all(tabs.map(open))
  type Peer = (typeof peers)[number]
  const [ada, bob, , , watcher] = peers as [Peer, Peer, Peer, Peer, Peer]

  /** Makes one decision after another, and resolves to the longest time that one has taken. */
  const decide = async (count: number) => {
    let longestMs = 0
    for (let index = 0; index < count; index++) {
      const startMs = team.world.nowMs
      await ada.tab.run(() => ada.dag.append(index))
      longestMs = Math.max(longestMs, team.world.nowMs - startMs)
    }

    return longestMs
  }

  const countStored = () => {
    const [, log] = [...team.edge.objects].find(([key]) => key.startsWith('AGREEMENT_LOGS'))!
    return [...log.storage.kv.list()].filter(([key]) => `${key}`.startsWith('decision/')).length
  }

  const longestMs = await decide(DECISIONS)
  return { team, beginOpening, open, peers, ada, bob, watcher, decide, countStored, longestMs }
}

it('stays online for all members, who have the newest data', async () => {
  const { team, peers } = await startBusyDag()
  await team.advance(10 * SECOND)

  for (const { dag } of peers) {
    expect([dag.state, dag.error, dag.data.get('count')]).toEqual(['online', undefined, DECISIONS])
  }
})

it('leaves the members their posts', async () => {
  const { peers } = await startBusyDag()

  for (const { tab } of peers) {
    const feed = await openFeedCopy(tab)
    await feed.post(...numbered(1, 20))
  }
})

it('still lets the members decide on their own keys', async () => {
  const { ada } = await startBusyDag()

  expect(await errorCode(ada.tab.run(() => ada.agreement.propose('colour', 'red')))).toBe('none')
})

it('leaves the uploads to the validators, and to a watcher only once they have gone', async () => {
  const { team, peers, watcher, countStored } = await startBusyDag()
  await team.advance(10 * MINUTE)
  const paidByValidators = countStored()
  expect(paidByValidators).toBeLessThanOrEqual(STORED_MAX)

  for (const { tab } of peers.filter((peer) => peer !== watcher)) {
    await tab.close()
  }

  await team.advance(10 * SECOND)
  expect(countStored()).toBeGreaterThanOrEqual(paidByValidators + 9)
})

it('catches the edge up on the next day, although the DAG is idle', async () => {
  const { team, countStored } = await startBusyDag()

  await team.advance(25 * HOUR)

  expect(countStored()).toBe(DECISIONS)
})

it('does not wait for an edge that stores no more', async () => {
  const { decide } = await startBusyDag()

  expect(await decide(12)).toBeLessThan(DECISION_MS_MAX)
})

it('does not wait for an edge that is full', async () => {
  const { longestMs, countStored } = await startBusyDag({ TEST_AGREEMENT_BYTES_MAX: 200_000 })

  expect(longestMs).toBeLessThan(DECISION_MS_MAX)
  expect(countStored()).toBeLessThan(DECISIONS)
})

it('does not wait for a validator that has left either', async () => {
  const { team, bob, decide } = await startBusyDag()
  await bob.tab.close()
  await team.advance(10 * SECOND)

  expect(await decide(12)).toBeLessThan(DECISION_MS_MAX)
})

it('waits for no timeout while the allowances run out, one after another', async () => {
  const { longestMs } = await startBusyDag()

  expect(longestMs).toBeLessThan(3 * SECOND)
})

it.each([20, 150])(
  'opens within seconds on a new device, after %i further decisions',
  async (count) => {
    const { team, open, decide } = await startBusyDag()
    await decide(count)
    const tab = await team.device('watcher', 'phone').open()
    const startMs = team.world.nowMs

    const { dag } = await open(tab)

    expect(dag.data.get('count')).toBe(DECISIONS + count)
    expect(team.world.nowMs - startMs).toBeLessThan(4 * SECOND)
  },
)

it('catches up a member that has been offline, although no decision follows', async () => {
  const { team, watcher, decide } = await startBusyDag()
  await team.advance(20 * SECOND)
  watcher.tab.device.goOffline()
  await team.advance(40 * SECOND)
  await decide(10)
  await team.advance(40 * SECOND)

  watcher.tab.device.goOnline()
  await team.advance(20 * SECOND)

  expect(watcher.dag.data.get('count')).toBe(DECISIONS + 10)
})

it.each([1_500, MINUTE])(
  'opens on a new device if the validators return %i ms later',
  async (ms) => {
    const { team, beginOpening, peers } = await startBusyDag()
    await team.advance(20 * SECOND)
    const devices = peers.map(({ tab }) => tab.device)
    for (const device of devices) {
      device.goOffline()
    }

    await team.advance(MINUTE)
    const { dag } = await beginOpening(await team.device('watcher', 'phone').open())
    await team.advance(ms)

    for (const device of devices) {
      device.goOnline()
    }

    await team.advance(20 * SECOND)
    expect(dag.data.get('count')).toBe(DECISIONS)
  },
)
