// A PeerJS application for test pages. A message counts as received once it has arrived over a data
// connection and a call with its sender shows video.

import { type DataConnection, Peer } from 'peerjs'

export const received = new Set<string>()
let peer: Peer
let camera: MediaStream
let said = ''

export async function start(host: string): Promise<void> {
  const video = { width: 64, height: 48, frameRate: 2 }

  // Do not request a microphone, because processing audio for eight pages takes most of a CPU core.
  camera = await navigator.mediaDevices.getUserMedia({ video })
  const { hostname, port } = new URL(`http://${host}`)
  peer = new Peer({
    host: hostname,
    port: Number(port),
    path: '/compat/peerjs',
    config: { iceServers: [] },
  })

  peer.on('connection', (connection) => connection.on('open', () => connection.send(said)))
  peer.on('call', (call) => call.answer(camera))
  peer.on('disconnected', () => setTimeout(() => peer.reconnect(), 300))
  await new Promise((resolve) => peer.once('open', resolve))
}

export async function say(text: string): Promise<string> {
  said = text

  if (!peer.open) {
    await new Promise((resolve) => peer.once('open', resolve))
  }

  return peer.id
}

export async function listen(ids: readonly string[]): Promise<void> {
  for (const id of ids) {
    const [text] = await Promise.all([read(peer.connect(id)), watch(id)])
    received.add(text)
  }
}

async function read(connection: DataConnection): Promise<string> {
  const text = await new Promise((resolve) => connection.on('data', resolve))
  connection.close()
  return `${text}`
}

async function watch(id: string): Promise<void> {
  const call = peer.call(id, camera)
  const video = Object.assign(document.createElement('video'), { autoplay: true, muted: true })
  video.srcObject = await new Promise<MediaStream>((resolve) => call.on('stream', resolve))
  await new Promise((resolve) => video.addEventListener('loadeddata', resolve))

  if (video.videoWidth === 0) {
    throw new Error('the call has no video')
  }

  call.close()
}
