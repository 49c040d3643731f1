// Tests what the metrics show about whole visits at the default period, and what that costs.

import { expect, it } from 'vitest'
import { REPORT_EVERY_MS } from '../../../../protocol/core/edge/report-period.ts'
import { metricsService } from '../../../../protocol/features/monitoring/service.ts'
import { join, type Member } from '../../../contract/members.ts'
import { errorCode, HOUR, MINUTE, SECOND, startTeam } from '../../../sim/clients/team.ts'

const VISITOR = { relayOnly: false, token: undefined }

async function startPair() {
  const vars = { REPORT_EVERY_MS, TOKEN_SECRET: undefined, BACKEND_SECRET: undefined }
  const team = await startTeam({ vars })
  const ada = await join(team, 'ada', VISITOR)
  const bob = await join(team, 'bob', VISITOR)
  await team.advance(45 * SECOND)

  const service = metricsService(team.edge.env as never)
  async function read<Result>(query: () => Promise<Result>): Promise<Result> {
    const result = new Promise<Result>((resolve) =>
      team.edge.realm.after(0, () => resolve(query())),
    )
    await team.advance(1)
    return result
  }

  return {
    team,
    ada,
    bob,
    health: async () => (await read(() => service.status('default'))).health,
    lastHour: () => read(() => service.deployment('hour')),
    countCalls: () => team.edge.total('requests', 'SERVICE_OBJECTS #metrics'),
  }
}

async function chat(from: Member, to: Member, messages: number): Promise<void> {
  for (let sent = 0; sent < messages; sent++) {
    await from.tab.run(() => from.chat.send('hello', { to: to.id }))
  }
}

const countMessages = ({ reasons }: { reasons: string[] }) =>
  Number(/(\d+) messages/.exec(reasons.join())?.[1])

it('a quiet pair reports nothing for 24 minutes, and each total is complete when its visit ends', async () => {
  const { team, ada, bob, health, lastHour, countCalls } = await startPair()
  const atStart = await health()
  expect(atStart).toMatchObject({ peers: 2, links: { direct: 1 } })

  const calls = countCalls()
  await chat(ada, bob, 20)
  await chat(bob, ada, 30)
  await team.advance(23 * MINUTE)
  expect(countCalls()).toBe(calls)

  await ada.tab.close()
  await team.advance(SECOND)
  expect(countMessages(await health())).toBe(countMessages(atStart) + 20)

  bob.tab.page.dispatch('pagehide')
  await team.advance(0)
  bob.tab.crash()
  await team.advance(SECOND)

  const atEnd = await health()
  expect([atEnd.peers, countMessages(atEnd)]).toEqual([0, countMessages(atStart) + 50])
  expect(atEnd.history.at(-10)).toMatchObject({ peers: 2, direct: 1 })
  expect((await lastHour()).points.at(-10)?.clients).toBe(2)
})

it('an idle pair stays listed and healthy, for two reports an hour', async () => {
  const { team, health, countCalls } = await startPair()
  const calls = countCalls()
  const reads = 30

  for (let read = 0; read < reads; read++) {
    await team.advance((2 * HOUR) / reads)
    expect(await health()).toMatchObject({ peerStatus: { healthy: 2 }, links: { direct: 1 } })
  }

  expect(countCalls() - calls - reads).toBe(4)
})

it('shows errors and heavy traffic without waiting for a heartbeat', async () => {
  const { team, ada, bob, health, lastHour } = await startPair()

  // Only the first of their reports gets a summary at once. The other needs its follow-up.
  for (const { tab, chat } of [ada, bob]) {
    await tab.run(() => errorCode(chat.send(new Uint8Array(2 ** 25))))
  }

  await chat(ada, bob, 100)
  await chat(bob, ada, 100)
  await team.advance(REPORT_EVERY_MS)
  expect(countMessages(await health())).toBeGreaterThanOrEqual(100)

  await team.advance(REPORT_EVERY_MS)
  expect(countMessages(await health())).toBeGreaterThanOrEqual(200)
  expect((await lastHour()).clientErrors).toEqual([{ name: 'too-large', count: 2 }])

  await ada.tab.run(() => errorCode(ada.chat.send(new Uint8Array(2 ** 25))))
  await team.advance(REPORT_EVERY_MS)
  expect((await lastHour()).clientErrors).toEqual([{ name: 'too-large', count: 3 }])
})

it('shows a join that shares a summary, and the links after a restart, within a minute', async () => {
  const { team, health } = await startPair()
  await join(team, 'cy', VISITOR)
  await team.advance(40 * SECOND)
  expect((await health()).peers).toBe(3)

  team.edge.restart(SECOND)
  await team.advance(MINUTE)
  expect(await health()).toMatchObject({ peers: 3, links: { direct: 3 } })
})
