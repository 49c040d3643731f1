// Tests the supervision of an always-on peer's tasks.

import { expect, it, onTestFinished, vi } from 'vitest'
import { type Task, Tasks } from '../../../client/experimental/peer/tasks.ts'

it('stops a task that was replaced while starting, before it starts the replacement', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  onTestFinished(() => {
    vi.useRealTimers()
  })

  const events: string[] = []
  const download = Promise.withResolvers<void>()
  const createTask = (label: string): Task => ({
    kind: 'content',
    name: 'a file',
    start: async () => {
      events.push(`start ${label}`)
      await download.promise
      return { check: () => 'running', stop: async () => events.push(`stop ${label}`) }
    },
  })

  const tasks = new Tasks(() => {}, new AbortController().signal)
  const old = createTask('old')
  tasks.add(old)
  await tasks.remove(old)
  tasks.add(createTask('new'))
  download.resolve()
  await vi.advanceTimersByTimeAsync(10_000)

  expect(events).toEqual(['start old', 'stop old', 'start new'])
  expect(tasks.status).toMatchObject([{ state: 'active' }])
})

it('does not promise to try again when a removed task fails to stop', async () => {
  const closing = new AbortController()
  onTestFinished(() => closing.abort())

  const lines: string[] = []
  const tasks = new Tasks((line) => lines.push(line), closing.signal)
  const stop = () => Promise.reject(new Error('the disk is gone'))
  const task: Task = {
    kind: 'content',
    name: 'a file',
    start: async () => ({ check: () => 'running', stop }),
  }

  tasks.add(task)
  await tasks.remove(task)

  await expect.poll(() => lines.at(-1)).toBe('content a file: could not stop: the disk is gone')
})
