// Measures stream throughput from a Node process to a second Node process and to Chromium, with
// plain node-datachannel as the baseline. The receiver measures the time.

import type { Page } from 'playwright-core'
import type { NodeOptions } from '../../support/clients/node-client.ts'
import type { LongRun } from '../../support/long-run.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { type Agent, startAgent } from './agent.ts'

const RATIO_MIN = 0.8

declare global {
  /**
   * Set in the receiving page. Resolves to the milliseconds between the first byte and the last.
   */
  var arrived: Promise<number>
}

export const speed: LongRun['run'] = async (megabytes, { print, isBrief }) => {
  const bytes = megabytes * 1e6
  const [edge, browser] = await Promise.all([
    LocalEdge.start({ vars: { ICE_SERVERS: '[]' } }),
    TestBrowser.launch(),
  ])
  using from = startAgent()
  using to = startAgent()
  const page = await browser.page()
  const sides: Record<string, () => Promise<number>> = {
    'Node, bare': async () => {
      await to('bareAccept', await from('bareDescribe', bytes, await to('bareDescribe', bytes)))
      return sendBare(from, bytes, to('arrived')).finally(() => to('bareClose'))
    },
    'Node, TCP': () => toNode(from, to, edge.url, bytes, {}),
    'Node, WebRTC': () => toNode(from, to, edge.url, bytes, { tcp: false }),
    'Chromium, bare': async () => {
      const answer = await from('bareDescribe', bytes, await page.evaluate(offerInPage, bytes))
      await page.evaluate(
        `bare.setRemoteDescription(${JSON.stringify({ type: 'answer', sdp: answer })})`,
      )

      return sendBare(
        from,
        bytes,
        page.evaluate(() => arrived),
      ).finally(() => page.evaluate('bare.close()'))
    },
    'Chromium, WebRTC': () => toPage(from, page, edge.url, bytes),
  }

  const faults: string[] = []
  let bareRate = 0

  try {
    for (const [name, run] of Object.entries(sides)) {
      const rate = bytes / 1_000 / (await run())
      if (name.endsWith('bare')) {
        bareRate = rate
      }

      print(`to ${name}: ${rate.toFixed(1)} MB/s, ${(rate / bareRate).toFixed(2)} of bare`)

      if (!isBrief && rate < RATIO_MIN * bareRate) {
        faults.push(`to ${name}: less than ${RATIO_MIN} of bare`)
      }
    }
  } finally {
    await Promise.all([edge.stop(), browser.close()])
  }

  return { faults, counts: {} }
}

async function sendBare(from: Agent, bytes: number, arrival: Promise<number>): Promise<number> {
  await from('bareSend', bytes)
  return arrival.finally(() => from('bareClose'))
}

async function send(
  from: Agent,
  edge: string,
  room: string,
  to: string,
  bytes: number,
): Promise<void> {
  await from('connect', edge)
  await from('join', room)

  if ((await from('transport', 20_000)) === 'relay') {
    throw new Error('the link is not direct')
  }

  await from('sendStream', room, to, bytes)
  await from('close')
}

async function toNode(
  from: Agent,
  to: Agent,
  edge: string,
  bytes: number,
  options: NodeOptions,
): Promise<number> {
  const id = await to('connect', edge, options)
  await to('expectStream', id, bytes)
  await send(from, edge, id, id, bytes)

  return to('arrived').finally(() => to('close'))
}

async function toPage(from: Agent, page: Page, edge: string, bytes: number): Promise<number> {
  const id = await page.evaluate(async (edge) => {
    const waypost = await sdk.connect(edge)
    const room = await waypost.room(waypost.id).ready
    globalThis.arrived = new Promise((resolve) => {
      room.channel('bytes').on('stream', async ({ readable }) => {
        let beganMs = 0
        for await (const _ of readable) {
          beganMs ||= performance.now()
        }

        resolve(performance.now() - beganMs)
      })

      room.on('leave', () => waypost.close())
    })

    return waypost.id
  }, edge)

  await send(from, edge, id, id, bytes)
  return page.evaluate(() => arrived)
}

async function offerInPage(bytes: number): Promise<string> {
  const bare = new RTCPeerConnection()
  const channel = bare.createDataChannel('bare', { negotiated: true, id: 0 })
  let [left, beganMs] = [bytes, 0]
  channel.binaryType = 'arraybuffer'

  const arrived = new Promise((resolve) => {
    channel.onmessage = ({ data }) => {
      beganMs ||= performance.now()
      left -= data.byteLength

      if (left <= 0) {
        resolve(performance.now() - beganMs)
      }
    }
  })

  Object.assign(globalThis, { bare, arrived })
  const offer = await bare.createOffer()
  await bare.setLocalDescription(offer)

  return offer.sdp ?? ''
}
