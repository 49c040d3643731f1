// Tests the supervision of an always-on peer's tasks.

import { expect, it, onTestFinished, vi } from 'vitest'
import { type Task, Tasks } from '../../../client/node/peer/tasks.ts'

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
