// The blacklist panel, where an administrator can list, add and remove banned peers.

import { useRef, useState } from 'hono/jsx/dom'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Ban } from '../../../protocol/features/admin/blacklist/machine.ts'
import type { EdgeResource } from '../../edge/resource.ts'
import { count, dateTime, plural, shortId } from '../../format.ts'
import { ConfirmButton, Field, handleSubmit, Problem, readField, VERBATIM } from '../../ui/form.tsx'
import { type Column, Note, Panel, Table } from '../../ui/panel.tsx'
import { sanitize } from '../../untrusted-text.ts'
import { banPeer, DurationOptions, parseBanDuration, unbanPeer } from './ban-controls.tsx'

const REASONS: Readonly<Record<Ban['reason'], string>> = {
  admin: 'Added by an administrator',
  flooding: 'Flooding',
  forged: 'Forged signatures',
  malformed: 'Malformed messages',
  unexpected: 'Unexpected messages',
  'too-large': 'Oversized messages',
  'over-quota': 'Exceeded a storage quota',
}

const NOTE_CHARS_MAX = 500
const INVALID_ID = 'This is not a valid peer ID. To find one, select a peer on the Network page.'

export interface Blacklist {
  readonly entries: readonly Ban[]
}

interface BlacklistPanelProps {
  readonly network: string
  readonly blacklist: EdgeResource<Blacklist>
  /** Called after every attempt to change the blacklist. One that timed out may have succeeded. */
  onChanged(): void
}

export function BlacklistPanel({ network, blacklist, onChanged }: BlacklistPanelProps) {
  const [problem, setProblem] = useState('')
  const idInput = useRef<HTMLInputElement>(null)
  const entries = blacklist.value?.entries ?? []

  async function submitBan(form: HTMLFormElement) {
    const ban = readBan(form)
    if (!isPeerId(ban.id)) {
      setProblem(INVALID_ID)
      idInput.current?.focus()
      return
    }

    const failure = await banPeer({ network, ...ban })
    setProblem(failure?.message ?? '')
    onChanged()

    if (failure === undefined) {
      form.reset()
    }
  }

  async function unban(id: string) {
    const failure = await unbanPeer(network, id)
    setProblem(failure?.message ?? '')
    onChanged()

    // The row that has the focus is about to disappear.
    if (failure === undefined) {
      idInput.current?.focus()
    }
  }

  return (
    <Panel id="blacklist" title="Blacklist">
      <form class="blacklist-form" onSubmit={handleSubmit(submitBan)}>
        <Field for="blacklist-id" label="Peer ID">
          <input
            ref={idInput}
            id="blacklist-id"
            name="peer"
            maxlength={200}
            aria-invalid={problem === INVALID_ID ? 'true' : 'false'}
            aria-describedby="blacklist-problem"
            {...VERBATIM}
          />
        </Field>
        <BanFields />
        <button type="submit" class="primary">
          Add to blacklist
        </button>
      </form>
      <Problem id="blacklist-problem">{problem}</Problem>
      <Note id="blacklist-status">{describeBlacklist(blacklist)}</Note>
      {entries.length > 0 && <BanTable entries={entries} onUnban={unban} />}
    </Panel>
  )
}

/** The fields of the form other than the peer's id. */
function BanFields() {
  return (
    <>
      <Field for="blacklist-reason" label="Reason">
        <select id="blacklist-reason" name="reason">
          {Object.entries(REASONS).map(([code, label]) => (
            <option key={code} value={code}>
              {label}
            </option>
          ))}
        </select>
      </Field>
      <Field for="blacklist-duration" label="Duration">
        <select id="blacklist-duration" name="duration">
          <DurationOptions />
        </select>
      </Field>
      <Field for="blacklist-note" label="Note for other administrators">
        <input id="blacklist-note" name="note" autocomplete="off" maxlength={NOTE_CHARS_MAX} />
      </Field>
    </>
  )
}

function readBan(form: HTMLFormElement) {
  return {
    id: readField(form, 'peer'),
    forMs: parseBanDuration(readField(form, 'duration')),
    reason: readField(form, 'reason'),
    note: readField(form, 'note'),
  }
}

function BanTable({ entries, onUnban }: Blacklist & { onUnban(id: string): void }) {
  const columns: Column<Ban>[] = [
    {
      heading: 'Peer',
      cell: ({ id }) => (
        <span class="id" title={id}>
          {shortId(id)}
        </span>
      ),
    },
    { heading: 'Reason', cell: ({ reason }) => REASONS[reason] },
    {
      heading: 'Source',
      cell: ({ source }) => (source === 'automatic' ? 'Automatic' : 'Administrator'),
    },
    { heading: 'Since', cell: ({ sinceMs }) => dateTime(sinceMs) },
    {
      heading: 'Until',
      cell: ({ untilMs }) => (untilMs === null ? 'Permanent' : dateTime(untilMs)),
    },
    {
      heading: 'Offences',
      cell: ({ offences }) => count(Object.values(offences).reduce((sum, times) => sum + times, 0)),
    },
    { heading: 'Note', cell: ({ note = '' }) => <bdi>{sanitize(note, NOTE_CHARS_MAX)}</bdi> },
    {
      heading: 'Actions',
      cell: ({ id }) => (
        <ConfirmButton text="Remove" target={shortId(id)} onConfirm={() => onUnban(id)} />
      ),
    },
  ]

  return (
    <Table
      label="Banned peers"
      bodyId="blacklist-rows"
      columns={columns}
      rows={entries}
      rowKey={({ id }) => id}
    />
  )
}

function describeBlacklist({ value, failure }: EdgeResource<Blacklist>): string | undefined {
  if (failure) {
    return `Could not load the blacklist. ${failure.message}`
  }

  if (value?.entries.length === 0) {
    return 'No peers are banned.'
  }

  return value && `${plural(value.entries.length, 'peer')} banned.`
}
