// The list behind `useTransfers`.

import { expect, it } from 'vitest'
import type { Contact, IncomingFile } from '../../client/index.ts'
import { type FileTransfer, TransferList } from '../../client/react/transfer-list.ts'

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
