// Starts an always-on peer, which is a Node client with a persistent identity, and limits on its
// bandwidth and disk use. Each duty in its options, such as staying in a room or keeping a
// document, becomes a *task* (network-tasks.ts and storage-tasks.ts), which tasks.ts supervises and
// restarts. The peer's *admins* can add and remove documents and content while it runs.

import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { configure } from '../../connections/index.ts'
import { getFeatureHost, type ReadyWaypost } from '../../core/index.ts'
import { createClient } from '../index.ts'
import type { AlwaysOnPeer, KeepRequest, PeerOptions } from './api.ts'
import { DISK_MB, MB, UPLOAD_KBPS } from './limits.ts'
import { downloadRoomTask, hopTask, roomTask, topicTask } from './network-tasks.ts'
import { checkPeerOptions, withoutPeerOptions } from './peer-options.ts'
import { StorageTasks } from './storage-tasks.ts'
import { type Task, Tasks } from './tasks.ts'

/**
 * Starts a peer that stays online to keep topics, documents and content available. Resolves without
 * waiting for the edge; its tasks start as soon as the edge is reachable.
 *
 * @example
 * const peer = await startPeer('https://edge.example.com', { topics: ['news'], diskMb: 500 })
 * console.log(peer.waypost.id, peer.tasks)
 */
export async function startPeer(
  edge: string | readonly string[],
  options: PeerOptions = {},
): Promise<AlwaysOnPeer> {
  checkPeerOptions(options)

  const { diskMb = DISK_MB, admins = [], log = () => {} } = options

  const defaults = { identity: 'peer', timeoutMs: DEFAULT_TIMEOUT_MS }
  const waypost = await createClient({ edge, ...defaults, ...withoutPeerOptions(options) }).ready
  try {
    await limitBandwidth(waypost, options)

    const host = getFeatureHost(waypost, 'peer')
    const tasks = new Tasks(log, host.signal)
    const storageTasks = new StorageTasks(waypost, host, tasks, diskMb * MB)

    for (const task of configuredTasks(waypost, storageTasks, options)) {
      tasks.add(task)
    }

    await storageTasks.restore()

    // Other peers need a room in which to download our content. We join it even without content if
    // there are admins, because they may add some at any time.
    const mayHaveContent = admins.length > 0 || tasks.status.some(({ kind }) => kind === 'content')
    if (mayHaveContent) {
      tasks.add(downloadRoomTask(waypost))
    }

    answerAdmins(waypost, storageTasks, options)

    return {
      waypost,
      get tasks() {
        return tasks.status
      },
      close: waypost.close,
      [Symbol.asyncDispose]: waypost.close,
    }
  } catch (error) {
    await waypost.close()
    throw error
  }
}

function limitBandwidth(waypost: ReadyWaypost, options: PeerOptions) {
  const { relay, uploadKbps = UPLOAD_KBPS, downloadKbps = Infinity } = options

  return configure(waypost, {
    mode: 'full',
    relay: relay ? 'on' : 'off',
    uploadKbps,
    downloadKbps,
    // Forwarding may use the whole upload, but no single peer gets more than half of it.
    forwardKbps: uploadKbps,
    peerForwardKbps: uploadKbps / 2,
  })
}

function configuredTasks(
  waypost: ReadyWaypost,
  storage: StorageTasks,
  options: PeerOptions,
): Task[] {
  const { rooms = [], topics = [], documents = [], content = [], hop = false, password } = options
  const joinOptions = password === undefined ? {} : { password }

  return [
    ...rooms.map((name) => roomTask(waypost, name, joinOptions)),
    ...topics.map((name) => topicTask(waypost, name, joinOptions)),
    ...(hop === false ? [] : [hopTask(waypost, hop, options.log)]),
    ...documents.map((document) => storage.createTask({ document })),
    ...content.map((cid) => storage.createTask({ content: cid })),
  ]
}

/** Lets the admins add and remove documents and content, by messages on the 'keep' channel. */
function answerAdmins(waypost: ReadyWaypost, storage: StorageTasks, options: PeerOptions): void {
  const { admins = [], log } = options

  waypost.channel<KeepRequest, string>('keep').on('message', async (request, { from }) => {
    if (!admins.includes(from.id)) {
      return 'refused: this id is not an admin of the peer'
    }

    try {
      await storage.handleRequest(request)
      return 'accepted'
    } catch (error) {
      const { message } = error as Error
      log?.(`refused a request of ${from.id}: ${message}`)
      return `refused: ${message}`
    }
  })
}
