// Tests that the handles of all features open during an outage, as rooms and topics do.

import { expect, it, vi } from 'vitest'
import type { DagOptions } from '../../../client/features/dag/index.ts'
import type { Handle, Waypost } from '../../../client/index.ts'
import { errorCode, MINUTE, type Sdk, SECOND, startTeam } from '../../sim/clients/team.ts'
import type * as Features from './outage-client.ts'

const PATIENT = { timeoutMs: 5 * MINUTE }
const LOG: DagOptions = { apply: ({ value }, data) => void data.set(String(value), value) }

async function start(vars = {}) {
  const team = await startTeam({
    vars: { FEATURES: '*', AGREEMENT_ROOMS: 'lobby', ...vars },
    entries: ['test/project/features/outage-client.ts'],
  })
  const sdk = team.sdk as Sdk & typeof Features

  const openAll = (waypost: Waypost) => {
    const room = waypost.room('lobby')
    const agreement = sdk.openAgreement(room)
    const handles = {
      agreement,
      dag: sdk.openDag(agreement, 'log', LOG),
      networkState: sdk.openNetworkState(agreement),
      compute: sdk.openCompute(room),
      balancer: sdk.openBalancer(room, 'render'),
      routes: sdk.openPrivateRoutes(waypost),
    }

    // Without a listener, the errors would be logged.
    for (const handle of [room, ...Object.values(handles)] as Handle[]) {
      handle.on('state', () => {})
    }

    return handles
  }

  return { team, sdk, openAll }
}

function expectAll(handles: Record<string, Handle>, state: string, code?: string): void {
  for (const [name, handle] of Object.entries(handles)) {
    expect.soft([handle.state, handle.error?.code], name).toEqual([state, code])
  }
}

it.each(['before', 'after'])('outlasts an outage that begins %s the join', async (when) => {
  const { team, sdk, openAll } = await start()
  const bob = await team.device('bob').open()
  await bob.run(async (waypost) => {
    const channel = waypost.room('lobby').channel('render')
    channel.on('message', () => 'image')
    await sdk.openDht(waypost).announce({ capabilities: ['render'] })
  })

  const ada = await team.device('ada').open()
  if (when === 'after') {
    await ada.run((waypost) => waypost.room('lobby').ready)
  }

  ada.device.goOffline()
  const dht = await ada.run((waypost) => sdk.openDht(waypost))
  const { routes, compute, ...others } = await ada.run(openAll)
  const { agreement, dag, networkState, balancer } = others
  expect([agreement.id, dag.data.size, compute.peers]).toEqual([undefined, 0, []])

  const [onDecision, onResults] = [vi.fn(), vi.fn()]
  ada.start(async () => {
    agreement.on('decision', onDecision)
    const calls = [
      agreement.propose('lunch', 'soup', PATIENT),
      dag.append('first', PATIENT),
      compute.map([], 'nothing', PATIENT),
      errorCode(routes.address(PATIENT)),
      routes
        .channel('tips')
        .send('Hi', { to: 'nobody' })
        .catch(({ name }) => name),
    ]
    onResults(...(await Promise.all(calls)))
  })

  // Calls give up, but their handles do not.
  await expect(ada.run(() => dag.append('too early'))).rejects.toMatchObject({
    code: 'timeout',
    cause: { code: 'edge-unreachable' },
  })
  await team.advance(MINUTE)
  expectAll({ routes, ...others }, 'offline', 'edge-unreachable')
  expect(compute.state).toBe('offline')

  ada.device.goOnline()
  await team.until(() => onResults.mock.lastCall && networkState.data.has(ada.waypost.id))
  expect(await ada.run(() => balancer.request('scene'))).toBe('image')
  await ada.run(() => dht.put(Uint8Array.of(1)))

  expectAll({ dht, compute, ...others }, 'online')
  expectAll({ routes }, 'offline', 'too-few-peers')
  expect(onDecision.mock.calls).toMatchObject([[{ value: 'soup' }]])
  expect(onResults.mock.calls).toMatchObject([
    [{ value: 'soup' }, { checkpoint: 1 }, [], 'too-few-peers', 'RangeError'],
  ])
})

it('uses the value that an argument had when the call was made', async () => {
  const { team, sdk, openAll } = await start()
  const [ada, bob] = [await team.device('ada').open(), await team.device('bob').open()]

  const onNews = vi.fn()
  await bob.run(async (waypost) => {
    const channel = waypost.room('lobby').channel('render')
    channel.on('message', (scene) => scene)
    await sdk.openDht(waypost).announce({ capabilities: ['render'] })

    const topic = await sdk.openTopic(waypost, 'news').ready
    topic.on('message', onNews)
  })

  const results = await ada.run((waypost) => {
    const { agreement, dag, compute, balancer } = openAll(waypost)
    const dht = sdk.openDht(waypost)
    const [list, bytes] = [[1], Buffer.of(1)]

    const calls = [
      agreement.propose('lunch', list).then(({ value }) => value),
      dag.append(list).then(() => dag.data.get('1')),
      compute.save(list).then((cid) => compute.load(cid)),
      balancer.request(list),
      dht.put(bytes).then((cid) => dht.get(cid)),
      dht.publish('home', bytes).then(async () => (await dht.resolve(waypost.id, 'home'))?.value),
    ]
    const sending = sdk.openTopic(waypost, 'news').send(list)

    list.fill(9)
    bytes.fill(9)
    return sending.then(() => Promise.all(calls))
  })

  await team.until(() => onNews.mock.lastCall)
  const values = [...results, onNews.mock.lastCall?.[0]] as number[][]
  expect(values.map(([first]) => first)).toEqual(Array(7).fill(1))
})

it('closes the handles with the cause of a refusal that follows an outage', async () => {
  const { team, openAll } = await start({ FEATURES: '' })
  const ada = await team.device('ada').open({ access: { rooms: ['hall'] } })

  ada.device.goOffline()
  const { routes, ...ofRoom } = await ada.run(openAll)
  await team.advance(MINUTE)
  ada.device.goOnline()

  await expect(ada.run(() => routes.ready)).rejects.toThrow('private')
  expect(await errorCode(ada.run(() => ofRoom.dag.append(1)))).toBe('not-allowed')
  expectAll(ofRoom, 'closed', 'not-allowed')
})

it('lets a later handle use an open agreement only if it is the expected one', async () => {
  const { team, sdk, openAll } = await start()
  const ada = await team.device('ada').open()
  const { agreement } = await ada.run(openAll)
  await ada.run(() => agreement.propose('lunch', 'soup'))

  const seen: unknown[] = []
  const use = (id: string) =>
    ada.run((waypost) => {
      const later = sdk.openAgreement(waypost.room('lobby'), { id })
      later.on('decision', ({ value }) => seen.push(value))
      const dag = sdk.openDag(later, 'log', LOG)
      return Promise.all([later.propose('drink', 'tea'), dag.append(1), dag.ready].map(errorCode))
    })

  expect([await use('A'.repeat(43)), seen]).toEqual([Array(3).fill('unverified'), []])
  expect([await use(`${agreement.id}`), seen]).toEqual([Array(3).fill('none'), ['soup', 'tea']])
})

it('shows an open DAG to a later caller only once its own agreement is ready', async () => {
  const { team, sdk, openAll } = await start()
  const ada = await team.device('ada').open()
  const first = await ada.run(openAll)
  await ada.run(() => Promise.all([first.dag.append('first'), first.networkState.ready]))

  await ada.run(async (waypost) => {
    const agreement = sdk.openAgreement(waypost.room('lobby'), { id: 'A'.repeat(43) })
    const dag = sdk.openDag(agreement, 'log', LOG)

    expect([dag.state, await errorCode(dag.ready)]).toEqual(['loading', 'unverified'])
    expect(dag.data.size).toBe(0)
  })

  const second = await ada.run(openAll)
  await ada.run(() => first.agreement.close())
  await ada.run(() => Promise.all([second.dag.append('second'), second.networkState.ready]))
  expect([...second.dag.data.keys()]).toEqual(['first', 'second'])
})

it('gives a room that is reopened from a listener nothing of the closing one', async () => {
  const { team, sdk } = await start({ AGREEMENT_PASSWORD_ROOMS: 'lobby' })
  const ada = await team.device('ada').open()

  const values = await ada.run(async (waypost) => {
    const room = waypost.room('lobby')
    const openLog = (inRoom = room) => sdk.openDag(sdk.openAgreement(inRoom), 'log', LOG)
    const [dag, sibling] = [openLog(), openLog()]
    await Promise.all([dag.append('old'), sibling.ready])

    let reopened = dag
    dag.on('state', () => {
      reopened = openLog(waypost.room('lobby', { password: 'new' }))
    })

    await room.close()
    await reopened.append('new')
    return [...reopened.data.keys()]
  })

  expect(values).toEqual(['new'])
})

it('says that another tab has the private routes, and takes them over later', async () => {
  const { team, sdk, openAll } = await start()
  const [first, second] = [await team.device('ada').open(), await team.device('ada').open()]
  const held = await first.run((waypost) => sdk.openPrivateRoutes(waypost).ready)

  const { routes } = await second.run(openAll)
  await team.advance(40 * SECOND)
  expect(routes.error?.message).toContain('another tab')

  await first.run(() => held.close())
  await second.run(() => routes.ready)
})
