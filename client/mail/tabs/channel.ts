// The channel that carries messages between the tabs of one device, and in Node its processes.

import { type FeatureHost, loadCode, openTabChannel } from '../../host/index.ts'
import type { TabMessage } from './messages.ts'

export interface MailTabs {
  post(message: TabMessage): void
  /** Resolves when this tab has received everything that other tabs have posted so far. */
  drain(): Promise<void>
  close(): Promise<void>
}

type Broadcast =
  | { readonly kind: 'message'; readonly device: string; readonly message: TabMessage }
  /** The marker that `drain` posts to its own tab. The other tabs ignore it. */
  | { readonly kind: 'marker'; readonly tab: number }

/** Tells this Node process, or this worker thread, from the others. */
const PROCESS_ID = String(Math.random())

/** Opens the channel to this identity's other tabs, and in Node to its other processes. */
export function connectTabs(
  host: FeatureHost,
  device: string,
  receive: (message: TabMessage) => void,
): MailTabs {
  const { self, storage } = host
  const name = `${self.id} ${self.network}`

  // Only a storage in Node can be shared by processes.
  const isSharedByProcesses = storage.processes !== undefined
  return isSharedByProcesses
    ? connectAcrossProcesses(host, name, device, receive)
    : connectByBroadcast(name, device, receive)
}

function connectAcrossProcesses(
  host: FeatureHost,
  name: string,
  device: string,
  receive: (message: TabMessage) => void,
): MailTabs {
  let isClosed = false

  // A broadcast would also reach worker threads, which count as other processes, and would get each
  // message twice. The id in the channel's name prevents that.
  const local = connectByBroadcast(`${name} ${PROCESS_ID}`, device, receive)

  // `remote` reaches the other processes. It resolves to undefined if it could not be opened.
  const onFailure = host.report.failure('reaching other processes')
  const options = { storage: host.storage, processId: PROCESS_ID, receive, onFailure }
  const remote = loadCode(() => import('./processes.ts'))
    .then(({ ProcessChannel }) => new ProcessChannel(options))
    .catch(onFailure)

  return {
    post: (message) => {
      if (!isClosed) {
        local.post(message)
        void remote.then((channel) => channel?.post(message))
      }
    },
    drain: async () => {
      await Promise.all([local.drain(), remote.then((channel) => channel?.drain())])
    },
    close: async () => {
      isClosed = true
      await Promise.all([local.close(), remote.then((channel) => channel?.close())])
    },
  }
}

/**
 * Messages are tagged with the device id, because one Node process may open the same identity from
 * two directories, which count as separate devices.
 */
function connectByBroadcast(
  name: string,
  device: string,
  receive: (message: TabMessage) => void,
): MailTabs {
  const channel = openTabChannel(`waypost mail ${name}`)
  if (channel === undefined) {
    return { post() {}, drain: async () => {}, close: async () => {} }
  }

  // A channel does not receive its own messages, so `drain` posts a marker from a second channel.
  // The marker arrives after everything that the other tabs have already posted.
  const markerChannel = new BroadcastChannel(channel.name)
  const tab = Math.random()
  const pendingDrains: (() => void)[] = []
  let isClosed = false

  channel.onmessage = ({ data }: MessageEvent<Broadcast>) => {
    if (data.kind === 'message' && data.device === device && !isClosed) {
      receive(data.message)
    } else if (data.kind === 'marker' && data.tab === tab) {
      pendingDrains.shift()?.()
    }
  }

  // Node queues a channel's messages until it has a listener, so we discard them.
  markerChannel.onmessage = () => {}

  // In Node, these channels must not keep the process alive.
  unref(channel)
  unref(markerChannel)

  return {
    post: (message) => {
      if (!isClosed) {
        channel.postMessage({ kind: 'message', device, message } satisfies Broadcast)
      }
    },
    drain: () =>
      new Promise((resolve) => {
        if (isClosed) {
          return resolve()
        }

        pendingDrains.push(resolve)
        markerChannel.postMessage({ kind: 'marker', tab } satisfies Broadcast)
      }),
    close: async () => {
      isClosed = true
      markerChannel.close()
      channel.close()

      for (const resolve of pendingDrains.splice(0)) {
        resolve()
      }
    },
  }
}

function unref(channel: BroadcastChannel & { unref?(): void }): void {
  channel.unref?.()
}
