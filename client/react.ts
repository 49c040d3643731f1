// `waypost/react`. No context provider is needed, because each hook takes its client, room or
// document as an argument. The hooks of optional features import their feature when they are first
// used, so a page downloads only what it needs.
//
// `useDevices` is defined here rather than in react/, because only the files that assemble the
// client may import users/api.ts.

import { sleep } from '../protocol/core/base/promises.ts'
import type { Waypost } from './core/api.ts'
import { loadCode } from './core/base/lazy-code.ts'
import {
  type FollowList,
  type ListStatus,
  type Pending,
  useList,
  useRefreshAfterOutage,
  useStatus,
} from './react/index.ts'
import type { Device } from './users/api.ts'

export {
  type AttachmentStatus,
  type ClientStatus,
  type DocumentDetails,
  type FileTransfer,
  type HandleStatus,
  type HookError,
  type ListStatus,
  type Pending,
  useAttachment,
  useChannel,
  useContent,
  useConversation,
  useDocument,
  useDocuments,
  useGame,
  useHost,
  useListener,
  useMailHistory,
  usePeers,
  usePeople,
  usePresence,
  useRoom,
  useSelf,
  useStatus,
  useTopic,
  useTransfers,
  useValue,
  useWaypost,
} from './react/index.ts'

/**
 * The edge does not announce changes to a user's devices, so a visible page reloads the list at
 * this interval.
 */
const DEVICES_REFRESH_MS = 15_000

/** Shows the list again and again, until the signal aborts the sleep. */
const followDevices: FollowList<Waypost, Device> = async (waypost, show, signal) => {
  const { listDevices } = await loadCode(() => import('./users/api.ts'))
  for (;;) {
    show(await listDevices(waypost))
    // Wait for one interval, and for further ones while the page is hidden.
    do {
      await sleep(DEVICES_REFRESH_MS, signal)
    } while (globalThis.document?.hidden)
  }
}

/**
 * Lists the user's devices. The list is undefined while it loads, and is then reloaded every 15
 * seconds, and after an outage.
 *
 * @example
 * const [devices, { refresh }] = useDevices(waypost)
 * const remove = (id: string) => removeDevice(waypost, id).then(refresh)
 */
export function useDevices(waypost: Pending<Waypost>): [readonly Device[] | undefined, ListStatus] {
  const [isOnline] = useStatus(waypost, ({ online }) => online)
  const [devices, status] = useList(waypost, followDevices)
  useRefreshAfterOutage(status, isOnline)

  return [devices, status]
}
