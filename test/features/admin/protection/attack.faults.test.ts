// Tests that an attack on a real edge triggers an alert to a real webhook.
// `npm run test:long -- protection` measures a whole flood.

import { expect, it } from 'vitest'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Webhook } from '../../../support/servers/webhook.ts'

it('the alert about an attack reaches the webhook, even if the edge is killed before the webhook accepts it', async () => {
  const webhook = await Webhook.start()
  const edge = await LocalEdge.start({
    vars: { ALERT_URL: webhook.url, ATTACK_SENSITIVITY: 'high' },
  })

  try {
    webhook.status = 500
    const headers = {
      'CF-Connecting-IP': '198.51.100.1',
      'Test-CF': '{"country":"NZ","asn":64500}',
    }

    while (webhook.received.length === 0) {
      await Promise.all(
        Array.from({ length: 20 }, async () =>
          (await fetch(`${edge.url}/v1/turn`, { headers })).text(),
        ),
      )
    }

    await edge.kill()
    webhook.received.length = 0
    webhook.status = 200
    await edge.up()
    await expect
      .poll(() => webhook.notices, { timeout: 90_000 })
      .toMatchObject([
        {
          alert: 'attack',
          state: 'started',
          text: expect.stringContaining('/v1/turn comes from `country NZ, ASN 64500'),
        },
      ])
  } finally {
    webhook.stop()
    await edge.stop()
  }
})
