// `waypost/react`. The hooks of optional features import their feature when they are first used, so
// a page downloads only what it needs. The directive lets a server component render the provider.
//
// `useDevices` is defined here rather than in react/, because only the files that assemble the
// client may import features/users/api.ts.

'use client'

import { useEffect } from 'react'
import { sleep } from '../protocol/core/base/promises.ts'
import { loadCode } from './core/base/lazy-code.ts'
import { type FollowList, type ListStatus, useList, useStatus } from './features/react/index.ts'
import type { Device } from './features/users/api.ts'

export {
  type AttachmentStatus,
  type FileTransfer,
  type HookError,
  type ListStatus,
  useAgreement,
  useAttachment,
  useChannel,
  useContent,
  useDocument,
  useDocuments,
  useFeed,
  useHost,
  useListener,
  usePeers,
  usePeople,
  usePresence,
  usePrivateDocument,
  useRetry,
  useRoom,
  useSelf,
  useStatus,
  useTopic,
  useTransfers,
  useValue,
  useWaypost,
  WaypostProvider,
  type WaypostProviderProps,
} from './features/react/index.ts'

/**
 * The edge does not announce changes to a user's devices, so a visible page reloads the list at
 * this interval.
 */
const DEVICES_REFRESH_MS = 15_000

/** Shows the list again and again, until the signal aborts the sleep. */
const followDevices: FollowList<Device> = async (waypost, show, signal) => {
  const { listDevices } = await loadCode(() => import('./features/users/api.ts'))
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
 * const [devices, { refresh }] = useDevices()
 * const remove = (id: string) => removeDevice(waypost, id).then(refresh)
 */
export function useDevices(): [readonly Device[] | undefined, ListStatus] {
  const [devices, status] = useList('useDevices', followDevices)
  const isOnline = useStatus(({ online }) => online)

  // The end of an outage comes sooner than the next retry.
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new error must not cause a reload
  useEffect(() => {
    if (isOnline && status.error) {
      status.refresh()
    }
  }, [isOnline])

  return [devices, status]
}
