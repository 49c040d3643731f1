// Tests how a client shares its workers between the tasks of several peers.

import { expect, it } from 'vitest'
import { HEARTBEAT_MS } from '../../../protocol/features/compute/limits.ts'
import {
  PEER_TASK_MS_MAX,
  QUEUED_TASKS_MAX,
  type ReceivedTask,
  WORKER_START_MS,
  WorkerScheduler,
} from '../../../protocol/features/compute/worker-scheduler.ts'

const DONE = { status: 'done', result: new Uint8Array() } as const

/** Returns a scheduler with room for one worker. */
function createScheduler() {
  const scheduler = new WorkerScheduler({ self: 'self', workersMax: 1 })
  const submit = (from: string, fields: Partial<ReceivedTask> = {}) => {
    const task = {
      from,
      job: 1,
      index: 0,
      name: 'add',
      data: new Uint8Array(1),
      ...fields,
    } as ReceivedTask
    return scheduler.receive({ kind: 'task', task }, 0)
  }

  const serve = () => scheduler.receive({ kind: 'serving', worker: 1, names: ['add'] }, 0)
  const wake = (nowMs: number) => scheduler.receive({ kind: 'wake' }, nowMs)
  const finish = () => scheduler.receive({ kind: 'finished', worker: 1, outcome: DONE }, 0)

  return { scheduler, submit, serve, wake, finish }
}

it('serves the peers in turn', () => {
  const { submit, serve, finish } = createScheduler()
  for (const from of ['ada', 'ada', 'ada', 'bob', 'bob']) {
    submit(from)
  }

  const effects = [serve(), finish(), finish(), finish(), finish()].flat()
  const owners = effects.flatMap((effect) => (effect.kind === 'run' ? effect.task.from : []))
  expect(owners).toEqual(['ada', 'ada', 'bob', 'ada', 'bob'])
})

it('declines a task that the worker does not serve, and goes on to the next', () => {
  const { submit, serve } = createScheduler()
  submit('ada', { name: 'multiply' })
  submit('ada')

  expect(serve()).toMatchObject([
    { kind: 'answer', outcome: { status: 'declined' } },
    { kind: 'run' },
  ])
})

it('declines the task of a worker that never starts', () => {
  const { submit, wake } = createScheduler()
  submit('ada')

  expect(wake(WORKER_START_MS)).toMatchObject([
    { kind: 'terminate', worker: 1 },
    { kind: 'answer', outcome: { status: 'declined' } },
  ])
})

it.each([
  { from: 'ada', isLimited: true },
  { from: 'self', isLimited: false },
])('limits the queue and the running time only for other peers: $from', ({ from, isLimited }) => {
  const { submit, serve, wake } = createScheduler()
  for (let count = 0; count <= QUEUED_TASKS_MAX; count++) {
    submit(from)
  }

  serve()
  expect(submit(from).some(({ kind }) => kind === 'answer')).toBe(isLimited)
  expect(wake(PEER_TASK_MS_MAX).some(({ kind }) => kind === 'terminate')).toBe(isLimited)
})

it('replaces the worker of a dropped job, and ignores its exit', () => {
  const { scheduler, submit, serve } = createScheduler()
  submit('ada', { job: 1 })
  submit('ada', { job: 2 })
  serve()

  expect(scheduler.receive({ kind: 'cancel', from: 'ada', job: 1 }, 0)).toEqual([
    { kind: 'terminate', worker: 1 },
    { kind: 'start', worker: 2 },
  ])
  expect(scheduler.receive({ kind: 'crashed', worker: 1, message: 'it exited' }, 0)).toEqual([])
})

it('sends heartbeats for as long as a peer has tasks here', () => {
  const { scheduler, submit, serve, wake, finish } = createScheduler()
  submit('ada')
  serve()
  expect(wake(HEARTBEAT_MS)).toEqual([{ kind: 'heartbeat', to: 'ada' }])

  finish()
  expect(wake(2 * HEARTBEAT_MS)).toEqual([])
  expect(scheduler.wakeAtMs).toBeUndefined()
})
