// Tests single parts of compute's client, with fake peers and a fake tracer.

import { expect, it, vi } from 'vitest'
import { RunningJob } from '../../../client/features/compute/running-job.ts'
import { TaskTracer } from '../../../client/features/compute/task-spans.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'

it('assigns no task of a job that is aborted in its first progress callback', async () => {
  const peers = { self: 'ada', workers: 1, list: [], findPeer() {}, send: vi.fn() }
  const aborting = new AbortController()
  const call = {
    taskName: 'square',
    copies: 1,
    inputs: [NO_BYTES],
    signal: aborting.signal,
    onResult() {},
    onProgress: () => aborting.abort(new Error('cancelled')),
  }

  const running = new RunningJob(peers as never, {} as never, call, undefined).run(new Map())

  expect(peers.send).not.toHaveBeenCalled()
  await expect(running).rejects.toThrow('cancelled')
})

it('ends every span that it starts, even if a peer sends repeated or too many tasks', () => {
  const end = vi.fn()
  const start = vi.fn(() => end)
  const tracer = new TaskTracer({ report: { tracer: { start } } } as never)
  const task = { kind: 'task', job: 1, name: 'square', traceId: NO_BYTES, data: NO_BYTES } as const

  for (let index = 0; index < 1_100; index++) {
    tracer.traceReceived('mallory', { ...task, index })
    tracer.traceReceived('mallory', { ...task, index })
  }
  tracer.abandonPeer('mallory')

  expect([start.mock.calls.length, end.mock.calls.length]).toEqual([1_024, 1_024])
})
