// Tests mail on a production-like edge that has exhausted its allowance and cannot store anything.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { MailboxApi } from '../../../client/mail/mailboxes/mailbox-api.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { hasMailbox, openMailPeer } from '../support/clients.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-quota-'))
let edge: TestEdge

beforeAll(async () => {
  edge = await startCloudEdge({ cloud: { latencyMs: 0 } })
})
afterEach(() => vi.restoreAllMocks())
afterAll(async () => {
  await edge.close()
  rmSync(directory, { recursive: true, force: true })
})

const open = (identity: string) =>
  openMailPeer(edge.url, { identity: identity.replaceAll(' ', '-'), directory })
const useUpAllowance = () => edge.deploy({ vars: { ALLOWANCE_SCALE: '0.0000001' } })
const restoreAllowance = () => edge.deploy({ vars: { ALLOWANCE_SCALE: null } })

it.for(['in the same run', 'after a reload'])(
  'receipts that the edge refuses for lack of allowance are sent once it has some again (%s)',
  async (when) => {
    await restoreAllowance()
    const [ada, offline] = [await open(`ada ${when}`), await open(`bob ${when}`)]
    await Promise.all([hasMailbox(ada), hasMailbox(offline)])
    await offline.waypost.close()
    const { id } = await ada.mail.send('first', { to: offline.id })
    await useUpAllowance()
    const put = vi.spyOn(MailboxApi.prototype, 'put')
    let bob = await open(`bob ${when}`)
    await expect.poll(bob.messages).toEqual(['first'])
    await expect.poll(() => put.mock.settledResults[0]?.value).toMatchObject({ reason: 'quota' })

    if (when === 'after a reload') {
      await bob.waypost.close()
    }

    await restoreAllowance()

    if (when === 'after a reload') {
      bob = await open(`bob ${when}`)
    }

    await expect
      .poll(() => ada.receipts, { timeout: 25_000 })
      .toEqual(['delivered', 'handled'].map((state) => ({ id, to: bob.id, state })))
    expect(bob.status()?.outbox).toBe(0)
  },
)

it('a new mailbox that is refused because the allowance is exhausted reports the cause, and opens later', async () => {
  await useUpAllowance()
  const newcomer = await open('newcomer')
  await expect
    .poll(newcomer.status)
    .toMatchObject({ state: 'connecting', error: expect.stringContaining('allowance') })
  await restoreAllowance()
  await hasMailbox(newcomer)
  expect(newcomer.status()?.error).toBeUndefined()
})
