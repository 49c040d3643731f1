// Runs the flood from the core tests against an edge that has an alert webhook. It adds honest
// peers that have a pass, but whose requests match the same pattern as the attackers' requests.

import { setTimeout as sleep } from 'node:timers/promises'
import { openSocket } from '../../../../bench/socket.ts'
import { splitFrames } from '../../../../protocol/core/wire/batch.ts'
import { decode } from '../../../../protocol/core/wire/frames.ts'
import { type FloodTerms, flood } from '../../../core/flood/flood.ts'
import { newJoin } from '../../../support/clients/node-member.ts'
import { createSubprotocols } from '../../../support/clients/passes.ts'
import type { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Webhook } from '../../../support/servers/webhook.ts'

const JOIN_EVERY_MS = 250

export async function attack(terms: FloodTerms) {
  const webhook = await Webhook.start()

  /** The number of joins by peers that have a pass, keyed by outcome. */
  const joins: Record<string, number> = {}
  let startMs = 0
  const meanwhile = async (edge: LocalEdge, signal: AbortSignal) => {
    startMs = performance.now()
    for (let number = 0; !signal.aborted; number++) {
      const [outcome] = await Promise.all([join(edge, number).catch(String), sleep(JOIN_EVERY_MS)])
      joins[outcome] = (joins[outcome] ?? 0) + 1
    }
  }

  try {
    const outcome = await flood({
      ...terms,
      vars: { ...terms.vars, ALERT_URL: webhook.url },
      meanwhile,
    })

    const first = webhook.received.find(({ body }) => JSON.parse(body).alert === 'attack')
    return {
      ...outcome,
      joins,
      notices: webhook.notices,
      alertMs: first && Math.round(first.atMs - startMs),
    }
  } finally {
    webhook.stop()
  }
}

/**
 * Joins a room. Resolves to the kind of the first frame received, or to the error code if that
 * frame is a refusal.
 */
async function join({ port }: LocalEdge, number: number): Promise<string> {
  const socket = await openSocket(port, `/v1/rooms/returning-${number % 10}`, {
    'Sec-WebSocket-Protocol': (await createSubprotocols(newJoin())).join(', '),
    'CF-Connecting-IP': `10.1.${(number >> 8) & 255}.${number & 255}`,
    'User-Agent': 'flood/1.0',
  })

  return new Promise<string>((resolve) => {
    socket.onClose = () => resolve('closed')
    socket.onMessage = (message) => {
      const frame = decode(([...splitFrames(message)][0] ?? message).slice())
      resolve(frame.kind === 'refusal' ? frame.code : frame.kind)
    }
    socket.start()
  }).finally(() => socket.destroy())
}
