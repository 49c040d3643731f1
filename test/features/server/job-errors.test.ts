// Tests which failures of a job the backend reports as its caller's mistake.

import { expect, it } from 'vitest'
import {
  type JobContext,
  sendToRoom,
  sendToUser,
} from '../../../client/features/server/member/jobs.ts'
import { decodeJobResult, encodeFailure } from '../../../protocol/features/server/jobs.ts'

const bug = new TypeError('Cannot read properties of undefined')
const context = { withSession: () => Promise.reject(bug) } as unknown as JobContext
const valid = { channel: 'news', message: 'hello', userId: 'bob', room: 'lobby', options: {} }

it("does not blame the caller for the backend's own TypeError", async () => {
  await expect(sendToUser(context, valid).catch(encodeFailure)).rejects.toBe(bug)
})

it.each([
  { job: sendToUser, mistake: { channel: '' }, named: 'channel' },
  { job: sendToUser, mistake: { options: { ttlMs: -1 } }, named: 'ttlMs' },
  { job: sendToUser, mistake: { options: { priority: 'urgent' } }, named: 'priority' },
  { job: sendToRoom, mistake: { options: { ttlMs: 1 } }, named: 'ttlMs' },
])('reports a wrong $named as a TypeError', async ({ job, mistake, named }) => {
  const outcome = await job(context, { ...valid, ...mistake } as never).catch(encodeFailure)
  const decode = () => decodeJobResult(outcome as Uint8Array)

  expect(decode).toThrow(TypeError)
  expect(decode).toThrow(named)
})
