// Tests calls between pages in Chromium, using its fake camera and microphone. Audio and video are
// measured at the receiver.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import type { RoomCall } from '../../../client/calls.ts'
import type { Endpoint } from '../../../client/host/index.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

interface Received {
  readonly from: string
  readonly metadata: unknown
  readonly video: HTMLVideoElement
  readonly sound: AnalyserNode
  pictures: number
  hasEnded: boolean
}

declare global {
  var participant: { waypost: ReadyWaypost; room: ReadyRoom; received: Received[]; end: () => void }
  var call: RoomCall
}

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function joinWithoutCall(name: string, room: string, relayOnly = false): Promise<Page> {
  const page = await browser.page()
  await page.evaluate(
    async ([url, name, roomName, relayOnly]) => {
      const waypost = await sdk.connect(url, { relayOnly })
      const room = await waypost.room(roomName, { presence: { name } }).ready
      globalThis.participant = { waypost, room, received: [], end: () => {} }
    },
    [edge.url, name, room, relayOnly] as const,
  )

  return page
}

/** Opens the room's call, and plays what it receives. */
const openCall = (page: Page) =>
  page.evaluate(() => {
    const { room, received } = participant
    const audio = new AudioContext()
    globalThis.call = sdk.openCall(room)
    call.on('stream', async (stream, { from, ended, metadata }) => {
      const video = document.createElement('video')
      document.body.append(Object.assign(video, { srcObject: stream, autoplay: true }))
      const sound = audio.createAnalyser()

      // The analyser holds two thirds of a second of audio. The fake microphone beeps once per
      // second.
      sound.fftSize = 32_768
      audio.createMediaStreamSource(stream).connect(sound)
      const entry = {
        from: String(from.presence.name),
        metadata,
        video,
        sound,
        pictures: 0,
        hasEnded: false,
      }

      received.push(entry)
      const count = () => {
        entry.pictures++
        video.requestVideoFrameCallback(count)
      }
      video.requestVideoFrameCallback(count)
      await ended
      entry.hasEnded = true
    })
  })

async function join(name: string, room: string, relayOnly = false): Promise<Page> {
  const page = await joinWithoutCall(name, room, relayOnly)
  await openCall(page)
  return page
}

/** Shares the camera and the microphone, with everyone or with the peer of this name. */
const share = (page: Page, to?: string) =>
  page.evaluate(async (name) => {
    const { room } = participant

    // The resolution is low, because other tests share the CPU.
    const stream = await navigator.mediaDevices.getUserMedia({
      audio: true,
      video: { width: 160, height: 120 },
    })
    const peer = room.peers.find(({ presence }) => presence.name === name)
    participant.end = call.share(stream, peer && { to: [peer] })
  }, to)

const receivedBy = (page: Page) =>
  page.evaluate(() =>
    participant.received.map(({ from, hasEnded }) => `${from}${hasEnded ? ' ended' : ''}`),
  )

/** Waits until each peer sends more video frames, and audio that is not silent. */
async function flows(page: Page): Promise<void> {
  const before = await page.evaluate(() => participant.received.map(({ pictures }) => pictures))
  await page.waitForFunction((before) => {
    const { received } = participant
    return received.every(({ pictures, sound }, i) => {
      const levels = new Float32Array(sound.fftSize)
      sound.getFloatTimeDomainData(levels)
      return pictures > (before[i] ?? 0) + 10 && Math.max(...levels) > 0.01
    })
  }, before)
}

const sees = (page: Page, names: readonly string[]) =>
  expect.poll(async () => [...(await receivedBy(page))].sort()).toEqual(names)

const reportOf = (page: Page) => page.evaluate(() => participant.waypost.status().report)

/** Returns the two pages with the polite one first, which gives way if their offers collide. */
async function politeFirst(one: Page, other: Page): Promise<[Page, Page]> {
  const idOf = (page: Page) =>
    page.evaluate(() => sdk.getFeatureHost(participant.waypost, 'probe').self.connectionId)

  return (await idOf(one)) < (await idOf(other)) ? [one, other] : [other, one]
}

/** Holds back the page's next offer. Call the handle's `resolve` to let it go. */
const holdNextOffer = (page: Page) =>
  page.evaluateHandle(() => {
    const { prototype } = RTCPeerConnection
    const { setLocalDescription } = prototype
    const hold = { isHolding: false, ...Promise.withResolvers<void>() }

    prototype.setLocalDescription = async function (this: RTCPeerConnection) {
      prototype.setLocalDescription = setLocalDescription
      await this.setLocalDescription()
      hold.isHolding = true
      await hold.promise
    }

    return hold
  })

/** Records the page's connections from now on. */
const watchConnections = (page: Page) =>
  page.evaluateHandle(() => {
    const connections: RTCPeerConnection[] = []
    globalThis.RTCPeerConnection = class extends RTCPeerConnection {
      constructor(configuration?: RTCConfiguration) {
        super(configuration)
        connections.push(this)
      }
    }

    return connections
  })

describe("a video's resolution", () => {
  /** Resolves to a function that reads by how much Ada's connected calls scale her video down. */
  async function shareVideo(room: string, contentHint: string) {
    const ada = await join('Ada', room)
    const connections = await watchConnections(ada)
    await ada.evaluate(async (contentHint) => {
      const stream = await navigator.mediaDevices.getUserMedia({ video: { width: 160 } })
      Object.assign(stream.getVideoTracks()[0] as MediaStreamTrack, { contentHint })
      call.share(stream)
    }, contentHint)

    return () =>
      connections.evaluate((all) =>
        all
          .filter(({ connectionState }) => connectionState === 'connected')
          .flatMap((connection) => connection.getSenders())
          .map((sender) => sender.getParameters().encodings[0])
          .map((it) => `${it?.scaleResolutionDownBy?.toFixed(1)} at ${it?.maxBitrate}`),
      )
  }

  it('falls only with the members who are in the call', async () => {
    const room = newRoom()
    const [, bystander] = [await join('Bob', room), await joinWithoutCall('Cy', room)]
    const readScaling = await shareVideo(room, '')
    await expect.poll(readScaling).toEqual(['1.0 at 3000000'])

    await openCall(bystander)
    await expect.poll(readScaling).toEqual(['1.4 at 1500000', '1.4 at 1500000'])
  })

  it('stays whole for a screen', async () => {
    const room = newRoom()
    await Promise.all([join('Bob', room), join('Cy', room)])
    const readScaling = await shareVideo(room, 'detail')

    await expect.poll(readScaling).toEqual(['1.0 at 1500000', '1.0 at 1500000'])
  })
})

describe('a call', () => {
  it('does not grow its offers when a camera is switched off and on', async () => {
    const room = newRoom()
    const [ada, bob] = [await join('Ada', room), await join('Bob', room)]
    const connections = await watchConnections(ada)
    const countSections = () =>
      connections.evaluate((all) =>
        Math.max(...all.map((it) => it.localDescription?.sdp.match(/^m=/gm)?.length ?? 0)),
      )

    const ended: string[] = []
    for (let round = 0; round < 8; round++) {
      await share(ada)
      await sees(bob, ['Ada', ...ended])
      await ada.evaluate(() => participant.end())
      ended.push('Ada ended')
      await sees(bob, ended)
    }

    // Each of the first three rounds may have left a section for audio and one for video.
    expect(await countSections()).toBeLessThanOrEqual(6)
  })

  it('carries audio and video in both directions until it ends, even after a network change', async () => {
    const room = newRoom()
    const [ada, bob] = [await join('Ada', room), await join('Bob', room)]
    await Promise.all([share(ada), share(bob)])
    await sees(ada, ['Bob'])
    await sees(bob, ['Ada'])
    await Promise.all([flows(ada), flows(bob)])
    await bob.evaluate(() => void window.dispatchEvent(new Event('online')))
    await Promise.all([flows(ada), flows(bob)])
    await ada.evaluate(() => participant.end())
    await sees(bob, ['Ada ended'])
    await flows(ada)
  })

  it('reaches members that join later, and ends for the others when a member leaves', async () => {
    const room = newRoom()
    const ada = await join('Ada', room)
    await share(ada)
    const [bob, eve] = [await join('Bob', room), await join('Eve', room)]
    for (const page of [bob, eve]) {
      await sees(page, ['Ada'])
      await flows(page)
    }

    await ada.evaluate(() => participant.room.close())

    for (const page of [bob, eve]) {
      await sees(page, ['Ada ended'])
    }
  })

  it('reaches a member that opens it only after the stream was shared', async () => {
    const room = newRoom()
    const [ada, bob] = [await join('Ada', room), await joinWithoutCall('Bob', room)]

    // Ada's offer arrives while Bob has no call that could answer it.
    const signals = await bob.evaluateHandle(() => {
      const texts: string[] = []
      const { peers } = sdk.getFeatureHost(participant.waypost, 'media')
      peers.onMessage((_from, bytes) => texts.push(new TextDecoder().decode(bytes)))
      return texts
    })
    await share(ada)
    await expect.poll(() => signals.jsonValue()).toContainEqual(expect.stringContaining('"offer"'))

    await openCall(bob)
    await sees(bob, ['Ada'])
    await flows(bob)
  })

  it('keeps its video if both sides add a stream at the same moment', async () => {
    const room = newRoom()
    const [viewer, speaker] = await politeFirst(await join('Ada', room), await join('Ada', room))
    await share(speaker)
    await sees(viewer, ['Ada'])
    await flows(viewer)

    const holds = [await holdNextOffer(viewer), await holdNextOffer(speaker)]
    await Promise.all([share(viewer), share(speaker)])
    for (const hold of holds) {
      await expect.poll(() => hold.evaluate(({ isHolding }) => isHolding)).toBe(true)
    }

    await Promise.all(holds.map((hold) => hold.evaluate(({ resolve }) => resolve())))
    await sees(viewer, ['Ada', 'Ada'])
    await sees(speaker, ['Ada'])
    await Promise.all([flows(viewer), flows(speaker)])
  })

  it('survives an offer that is repeated while the other side begins to share', async () => {
    const room = newRoom()
    const [viewer, speaker] = await politeFirst(await join('Ada', room), await join('Ada', room))
    const offers = await speaker.evaluateHandle(() => {
      const offers: (() => Promise<unknown>)[] = []
      const { peers } = sdk.getFeatureHost(participant.waypost, 'media')
      const send = peers.send.bind(peers)
      peers.send = (to, bytes) => {
        if (new TextDecoder().decode(bytes).includes('"offer"')) {
          offers.push(() => send(to, bytes))
        }

        return send(to, bytes)
      }

      return offers
    })
    await share(speaker)
    await sees(viewer, ['Ada'])

    const hold = await holdNextOffer(viewer)
    await share(viewer)
    await expect.poll(() => hold.evaluate(({ isHolding }) => isHolding)).toBe(true)
    await offers.evaluate((offers) => offers[0]!())
    await hold.evaluate(({ resolve }) => resolve())

    await sees(speaker, ['Ada'])
    await Promise.all([flows(viewer), flows(speaker)])
  })

  it('follows the tracks of a shared stream, and delivers the metadata of each stream', async () => {
    const room = newRoom()
    const [ada, bob] = [await join('Ada', room), await join('Bob', room)]
    const stream = await ada.evaluateHandle(async () => {
      const stream = await navigator.mediaDevices.getUserMedia({ audio: true })
      call.share(stream)
      return stream
    })

    /** Replaces the video with a picture in one colour, or removes it. */
    const show = (colour?: string) =>
      stream.evaluate((stream, colour) => {
        for (const track of stream.getVideoTracks()) {
          stream.removeTrack(track)
        }

        if (colour === undefined) {
          return
        }

        const context = document.createElement('canvas').getContext('2d')!
        context.fillStyle = colour
        setInterval(() => context.fillRect(0, 0, 300, 150), 100)
        stream.addTrack(context.canvas.captureStream().getTracks()[0]!)
      }, colour)

    const seen = () =>
      bob.evaluate(() =>
        participant.received.map(({ video, metadata }) => {
          const context = document.createElement('canvas').getContext('2d')!
          context.drawImage(video, 0, 0)
          const brightest = context.getImageData(0, 0, 1, 1).data.findIndex((value) => value > 200)
          const tracks = (video.srcObject as MediaStream).getVideoTracks().map(({ id }) => id)

          return { colour: ['red', 'lime', 'blue'][brightest], tracks, metadata }
        }),
      )

    await sees(bob, ['Ada'])
    await show('red')
    await expect.poll(seen).toMatchObject([{ colour: 'red' }])
    const { tracks } = (await seen())[0]!
    await show('lime')
    await expect.poll(seen).toEqual([{ colour: 'lime', tracks }])
    await show()
    await expect.poll(seen).toMatchObject([{ tracks: [] }])
    await show('blue')
    await expect.poll(seen).toMatchObject([{ colour: 'blue' }])

    // The second stream has the same tracks as the first.
    const metadata = { kind: 'screen', since: new Date(0) }
    await stream.evaluate(
      (stream, metadata) => void call.share(new MediaStream(stream), { metadata }),
      metadata,
    )

    await expect.poll(seen).toMatchObject([{ metadata: undefined }, { colour: 'blue', metadata }])
    await stream.evaluate((stream) => {
      for (const track of stream.getTracks()) {
        stream.removeTrack(track)
      }
    })

    await sees(bob, ['Ada', 'Ada ended'])
    await stream.evaluate(async (stream) =>
      stream.addTrack((await navigator.mediaDevices.getUserMedia({ audio: true })).getTracks()[0]!),
    )
    await sees(bob, ['Ada', 'Ada', 'Ada ended'])
  })

  it('does not send media that is meant for one peer to the others', async () => {
    const room = newRoom()
    const [ada, bob, eve] = [
      await join('Ada', room),
      await join('Bob', room),
      await join('Eve', room),
    ]

    await ada.waitForFunction(() => participant.room.peers.length === 2)
    await share(ada, 'Bob')
    await sees(bob, ['Ada'])
    await flows(bob)
    expect(await receivedBy(eve)).toEqual([])
    await expect.poll(() => reportOf(bob)).toMatchObject({ media: [{ state: 'connected' }] })
  })

  it("does not answer a linked peer until that peer is in one of the application's rooms", async () => {
    const [hidden, room] = [newRoom(), newRoom()]
    const [eve, bob] = [await join('Eve', newRoom()), await join('Bob', room)]
    await bob.evaluate(
      (name) => void sdk.meet(sdk.getFeatureHost(participant.waypost, 'probe'), name),
      hidden,
    )
    await eve.evaluate(async (name) => {
      const host = sdk.getFeatureHost(participant.waypost, 'media')
      const linked = new Promise<Endpoint>((resolve) => host.peers.onChange(resolve))
      await sdk.meet(host, name).wait()

      for (const { endpoint } of sdk.getLinks(host).all) {
        sdk.getLinks(host).connect(endpoint)
      }

      const pc = new RTCPeerConnection()
      pc.addTransceiver('audio')
      const offer = JSON.stringify({ from: 1, description: await pc.createOffer() })
      await host.peers.send(await linked, new TextEncoder().encode(offer))
    }, hidden)

    await expect.poll(() => reportOf(bob)).toMatchObject({ media: [] })

    await eve.evaluate(async (name) => {
      participant.room = await participant.waypost.room(name).ready
    }, room)
    await expect.poll(() => reportOf(bob)).toMatchObject({ media: [{ peer: expect.any(String) }] })

    // The offer named no room, but the call still ends with the membership.
    await eve.evaluate(() => participant.room.close())
    await expect.poll(() => reportOf(bob)).toMatchObject({ media: [] })
  })

  it('emits `blocked` after ten seconds without a path, and clears it on hanging up', async () => {
    const room = newRoom()
    const [ada, bob] = [await join('Ada', room), await join('Bob', room, true)]
    const notices = await Promise.all(
      [ada, bob].map((page) =>
        page.evaluateHandle(() => {
          const reasons: string[] = []
          call.on('blocked', async (_, { reason, cleared }) => {
            reasons.push(reason)
            await cleared
            reasons.pop()
          })

          return reasons
        }),
      ),
    )

    const shown = () => Promise.all(notices.map((reasons) => reasons.jsonValue()))

    // The second attempt uses the same connection, and must be reported too.
    for (const caller of [ada, bob]) {
      await share(caller)
      await expect.poll(shown, { timeout: 30_000 }).toEqual([['no-turn'], ['no-turn']])
      expect(await reportOf(bob)).toMatchObject({
        media: [{ state: 'blocked', problem: expect.stringContaining('Set up a TURN server') }],
      })

      await caller.evaluate(() => participant.end())
      await expect.poll(shown, { timeout: 5_000 }).toEqual([[], []])
    }
  })
})
