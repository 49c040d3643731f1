// Tests that the cause of a failed request or write can be found afterwards.

import { StatementSync } from 'node:sqlite'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { ClientReport } from '../../../client/core/base/status-report.ts'
import type { EdgeAccess } from '../../../client/host/index.ts'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import { errorCode, SECOND, startTeam } from '../../sim/clients/team.ts'

it("says that a mailbox's response was not JSON", async () => {
  const team = await startTeam()
  const { page, waypost } = await team.device('ada').open()
  page.intercept = async (request, forward) =>
    request.url.includes('/prekeys') ? new FakeResponse('<html>', { status: 200 }) : forward()
  await team.advance(5 * SECOND)

  const { mail, failures } = waypost.status().report as ClientReport
  expect(mail?.error).toMatch(/could not publish the prekeys: .* not with JSON/)
  expect(failures?.["mail: reading a mailbox's response"]?.last).toMatch('not with JSON')
})

it("logs the error with which a mailbox's storage has refused an envelope", async () => {
  const team = await startTeam()
  const ada = await openCorrespondent(team.device('ada'))
  const bob = await openCorrespondent(team.device('bob'))

  const log = vi.spyOn(console, 'warn').mockImplementation(() => {})
  const { all } = StatementSync.prototype
  const failToInsert = function (this: StatementSync, ...values: never[]) {
    if (/^insert into "envelopes"/i.test(this.sourceSQL)) {
      throw new Error('disk I/O error')
    }

    return all.apply(this, values as never)
  }
  vi.spyOn(StatementSync.prototype, 'all').mockImplementation(failToInsert as never)
  onTestFinished(() => {
    vi.restoreAllMocks()
  })

  expect(await errorCode(ada.send('hello', { to: bob.id }))).toBe('timeout')
  expect(log).toHaveBeenCalledWith(expect.stringMatching(/could not insert .*disk I\/O error/))
})

/** Uploads an empty file. The first request goes as given, and later ones reach the edge. */
async function uploadAfter(firstAttempt: () => Promise<unknown>) {
  const team = await startTeam()
  const { attachments, getEdges, getFeatureHost } = team.sdk
  const tab = await team.device('ada').open()

  return tab.run((waypost) => {
    const [edge] = getEdges(getFeatureHost(waypost, 'attachments')).configured
    vi.spyOn(edge as EdgeAccess, 'fetch').mockImplementationOnce(firstAttempt as never)

    // A real Blob would be read outside virtual time.
    const slice = () => ({ arrayBuffer: async () => new ArrayBuffer(0) })
    return attachments.upload(waypost, Object.assign(new Blob(), { slice }))
  })
}

it("repeats an attachment's request whose answer breaks off", async () => {
  const read = () => Promise.reject(new TypeError('terminated'))
  const response = { ok: true, status: 200, body: { getReader: () => ({ read }) } }
  expect(await uploadAfter(async () => response)).toMatchObject({ size: 0 })
})

it("does not take an unexpected error in an attachment's request for an outage", async () => {
  const bug = new TypeError('undefined is not a function')
  await expect(uploadAfter(() => Promise.reject(bug))).rejects.toThrow(bug.message)
})
