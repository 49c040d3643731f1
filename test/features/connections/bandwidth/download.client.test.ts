// A download limit against a sender with the default settings, over real WebRTC and a real relay.
// ../limits.sim.test.ts has several senders, low rates and urgent messages.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { configure } from '../../../../client/features/connections/index.ts'
import { newRoom } from '../../../support/clients/clients.ts'
import { connectInNode } from '../../../support/clients/node-client.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

const DOWNLOAD_KBPS = 4_000
/** Four seconds' worth, of which one is the burst, and half of one the sender's head start. */
const FILE_BYTES = 2_000_000

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

it.each([
  { via: 'direct', options: { tcp: false, iceServers: [] } },
  { via: 'relay', options: { relayOnly: true } },
])('slows down a file on the $via path', async ({ via, options }) => {
  const name = newRoom()
  const join = async () => {
    const waypost = await connectInNode(edge.url, options)
    onTestFinished(() => waypost.close())
    return { waypost, files: (await waypost.room(name).ready).channel('files') }
  }

  const [sender, receiver] = [await join(), await join()]
  await configure(receiver.waypost, { downloadKbps: DOWNLOAD_KBPS })
  receiver.files.on('file', (offer) => offer.accept())
  const findPath = () => sender.waypost.status().links[0]?.via
  await expect.poll(findPath).toBe(via)

  const startMs = performance.now()
  await sender.files.sendFile(new Blob([new Uint8Array(FILE_BYTES)]), { to: receiver.waypost.id })

  expect(performance.now() - startMs).toBeGreaterThan(2_000)
  expect(findPath()).toBe(via)
})
