// Tests the route with which an administrator deletes an agreement.

import { runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { agreementObjectName } from '../../../protocol/features/agreement/log-object.ts'
import { administered, asAdmin } from '../../support/edge/admin.ts'

const { AGREEMENT_LOGS } = env as unknown as { AGREEMENT_LOGS: DurableObjectNamespace }

it('deletes the agreement of a room that the settings no longer list', () =>
  administered(async () => {
    const tag = 'A'.repeat(22)
    const log = AGREEMENT_LOGS.getByName(agreementObjectName('n', 'unlisted', tag))
    await runInDurableObject(log, (_, { storage }) => storage.kv.put('decision/1', 'old'))

    const { status } = await asAdmin('DELETE', `/v1/agreements/unlisted?network=n&tag=${tag}`)
    const stored = await runInDurableObject(log, (_, { storage }) => storage.kv.get('decision/1'))

    expect([status, stored]).toEqual([204, undefined])
  }))
