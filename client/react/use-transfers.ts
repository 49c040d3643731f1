// Turns the file offers, progress reports and results of a channel into a list that a component can
// render.

import { useEffect, useState } from 'react'
import {
  type FileChannel,
  type FileTransfer,
  type SendFileOptions,
  TransferList,
} from './transfer-list.ts'

/**
 * Lists a channel's file transfers in both directions, and returns a function that sends a file.
 * Failures appear in the list. Unmounting stops the transfers, so call this hook in a component
 * that stays on the page.
 *
 * @example
 * const [transfers, sendFile] = useTransfers(room.channel('files'))
 * return transfers.map(({ key, name, start }) => (
 *   <button key={key} onClick={start}>Accept {name}</button>
 * ))
 */
export function useTransfers(
  channel: FileChannel | undefined,
): [readonly FileTransfer[], (file: File, options?: SendFileOptions) => void] {
  const [transfers, setTransfers] = useState<readonly FileTransfer[]>([])
  const [list] = useState(() => new TransferList(setTransfers))
  useEffect(
    () => channel?.on('file', (offer, { from }) => list.receive(offer, from)),
    [channel, list],
  )
  useEffect(() => () => list.clear(), [list])

  return [transfers, (file, options = {}) => list.send(channel, file, options)]
}
