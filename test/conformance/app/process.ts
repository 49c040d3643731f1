// The conformance peer in Node, Bun or Deno, with the actions that only a process has.

import { Worker } from 'node:worker_threads'
import { createElement } from 'react'
import { renderToString } from 'react-dom/server'
import { type EdgeOptions, startEdge, type TestEdge } from '../../../cli/test-edge.ts'
import { type AlwaysOnPeer, startPeer } from '../../../client/experimental/peer/index.ts'
import { createClient, nodeStatus } from '../../../client/node.ts'
import { actions, errors, expose, waypost } from './actions.ts'
import type { ConnectOptions } from './connect.ts'
import { Roster } from './roster.ts'

process.on('uncaughtException', (error) => errors.push(String(error.stack)))
process.on('unhandledRejection', (reason) => errors.push(`unhandled: ${reason}`))

const connect = (edge: string, options?: ConnectOptions) => createClient({ edge, ...options }).ready

const edges: TestEdge[] = []
let peer: AlwaysOnPeer

export const processActions = {
  ...actions,
  hasWebrtc: () => nodeStatus(waypost).webrtc === 'on',
  renderToString: (edge: string, roomName: string) =>
    renderToString(createElement(Roster, { edge, roomName })),
  async startPeer(edge: string, topic: string) {
    peer = await startPeer(edge, { topics: [topic], rooms: [topic] })
    return peer.waypost.id
  },
  peerTasks: () => peer.tasks.map(({ kind, state }) => `${kind} ${state}`).sort(),
  closePeer: () => peer.close(),
  async startEdge(options: EdgeOptions) {
    const edge = await startEdge(options)
    edges.push(edge)
    return edge.url
  },
  closeEdges: async () => void (await Promise.all(edges.splice(0).map((edge) => edge.close()))),
}

expose(
  {
    connect,
    worker: () => new Worker(new URL('./tasks.js', import.meta.url)),
    // A process has no service workers, so this registration has no `pushManager`.
    registerServiceWorker: async () => ({}) as ServiceWorkerRegistration,
  },
  processActions,
)
