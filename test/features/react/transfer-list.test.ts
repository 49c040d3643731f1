// The list behind `useTransfers`.

import { expect, it, vi } from 'vitest'
import { type FileTransfer, TransferList } from '../../../client/features/react/use-transfers.ts'
import type { Contact, IncomingFile } from '../../../client/index.ts'

it('keeps a new offer of a file when the row that it has replaced is removed', () => {
  let rows: FileTransfer[] = []
  const list = new TransferList((latest) => {
    rows = latest
  })
  const offer = (name: string) => {
    const file = { id: 'file', name, size: 1, receivedBytes: 0, decline() {} }
    list.receive(file as unknown as IncomingFile, { id: 'ada' } as Contact)
  }

  offer('first')
  const [replaced] = rows
  offer('second')
  replaced?.remove()

  expect(rows.map(({ name }) => name)).toEqual(['second'])
})

it('declines or stops the transfer that a new offer of the same file replaces', () => {
  const list = new TransferList(() => {})
  const offer = (receivedBytes: number) => {
    const accept = vi.fn((_options: { signal: AbortSignal }) => new Promise(() => {}))
    const file = { id: 'file', receivedBytes, accept, decline: vi.fn() }
    list.receive(file as unknown as IncomingFile, { id: 'ada' } as Contact)
    return file
  }

  const [unanswered, replaced, latest] = [offer(0), offer(1), offer(1)]

  expect(unanswered.decline).toHaveBeenCalledOnce()
  expect(replaced.accept.mock.lastCall?.[0].signal.aborted).toBe(true)
  expect(latest.accept.mock.lastCall?.[0].signal.aborted).toBe(false)
})
