// File transfer, straight from one device to another. A transfer pauses during an outage, and
// continues after the recipient reloads.
import { useEffect, useState } from 'react'
import type { Contact, Room } from 'waypost'
import { type FileTransfer, usePeers } from 'waypost/react'
import { Empty, Heading, Icon, Problem } from './components.tsx'
import { person } from './team.ts'

interface Props {
  room: Room
  transfers: readonly FileTransfer[]
  sendFile(file: File, options: { to: Contact; offerTimeoutMs: number }): void
}

export function Files({ room, transfers, sendFile }: Props) {
  const peers = usePeers(room, ({ id, userId, connectionId, presence }) => ({
    id,
    userId,
    connectionId,
    device: presence.device,
  }))

  const send = (form: FormData) => {
    const to = peers.find(({ connectionId }) => connectionId === form.get('to'))
    if (to) {
      sendFile(form.get('file') as File, { to, offerTimeoutMs: 5 * 60_000 })
    }
  }

  return (
    <>
      <Heading title="Files">
        Send a file of any size to a device that is online. Interrupted transfers continue by
        themselves.
      </Heading>
      <form className="card row wrap" action={send}>
        <input type="file" name="file" className="grow" aria-label="File" required />
        <select name="to" aria-label="Recipient" required>
          {peers.length === 0 && <option value="">Nobody else is online</option>}
          {peers.map(({ connectionId, userId, device }) => (
            <option key={connectionId} value={connectionId}>
              {person(userId).name}’s {device}
            </option>
          ))}
        </select>
        <button type="submit" className="primary" disabled={peers.length === 0}>
          Send file
        </button>
      </form>
      {transfers.length === 0 && (
        <Empty icon="files">Files that you send or receive appear here.</Empty>
      )}
      <ul className="stack">
        {transfers.toReversed().map((transfer) => (
          <Transfer key={transfer.key} transfer={transfer} />
        ))}
      </ul>
    </>
  )
}

const sizeOf = (bytes: number) =>
  bytes < 1e6 ? `${Math.ceil(bytes / 1e3)} kB` : `${(bytes / 1e6).toFixed(1)} MB`

function Transfer({ transfer }: { transfer: FileTransfer }) {
  const { name, size, from, to, state, progress, file, error, start, remove } = transfer
  const status = {
    offered: from ? 'Waiting for you' : 'Waiting for an answer',
    active: `${Math.round(progress * 100)}%`,
    done: from ? 'Received' : 'Sent',
    failed: 'Failed',
  }

  return (
    <li className="transfer card stack">
      <div className="row wrap">
        <Icon name="document" />
        <span className="grow">
          <b>{name}</b>
          <br />
          <small>
            {sizeOf(size)} · {from ? 'from' : 'to'} {person((from ?? (to as Contact)).userId).name}{' '}
            · {status[state]}
          </small>
        </span>
        {state === (from ? 'offered' : 'failed') && (
          <button type="button" className="primary" onClick={start}>
            {from ? 'Accept' : 'Send again'}
          </button>
        )}
        {file && <SaveLink file={file} />}
        <button type="button" onClick={remove}>
          {state === 'done' || state === 'failed'
            ? 'Clear'
            : from && state === 'offered'
              ? 'Decline'
              : 'Cancel'}
        </button>
      </div>
      {state === 'active' && <progress value={progress} aria-label={name} />}
      <Problem error={error} />
    </li>
  )
}

function SaveLink({ file }: { file: File }) {
  const [url, setUrl] = useState<string>()
  useEffect(() => {
    const url = URL.createObjectURL(file)
    setUrl(url)
    return () => URL.revokeObjectURL(url)
  }, [file])

  return (
    <a className="button primary" href={url} download={file.name}>
      Save
    </a>
  )
}
