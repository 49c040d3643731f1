// An error in background work cannot be thrown to any caller, so it is recorded in the client's
// status report.

import { expect, it } from 'vitest'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'

it('counts the background failures of a feature, except those caused by closing the client', async () => {
  const waypost = await openClient('http://127.0.0.1:1')
  const report = getFeatureHost(waypost, 'test').report.failure('saving')
  report(new Error('first'))
  report(new Error('the disk is full'))
  await waypost.close()
  report(new Error('closed'))
  expect(reportOf(waypost).failures?.['test: saving']).toEqual({
    count: 2,
    last: 'Error: the disk is full',
  })
})
