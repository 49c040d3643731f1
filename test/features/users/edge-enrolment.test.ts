// Tests how the callers of an enrolment at one edge share its attempts.

import { expect, it, vi } from 'vitest'
import { EdgeEnrolment } from '../../../client/features/users/enrolment.ts'

it('keeps sharing an attempt when a discarded one fails', async () => {
  const discarded = Promise.withResolvers<void>()
  const enrol = vi.fn(async () => {}).mockReturnValueOnce(discarded.promise)
  const { signal } = new AbortController()
  const enrolment = new EdgeEnrolment({ enrol, onBackgroundFailure() {}, signal })
  const attempt = () => enrolment.getOrStartAttempt({ withNewToken: false })

  const first = attempt()
  enrolment.discardAttempt()
  await attempt()

  discarded.reject(new Error('no answer'))
  await expect(first).rejects.toThrow('no answer')
  await attempt()

  expect(enrol).toHaveBeenCalledTimes(2)
})
