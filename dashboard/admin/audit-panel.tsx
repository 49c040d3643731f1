// The audit log, which lists what administrators have done in the whole deployment.

import type { AuditEntry } from '../../protocol/core/edge/audit.ts'
import type { EdgeResource } from '../edge/resource.ts'
import { count, dateTime, UNKNOWN } from '../format.ts'
import { Note, Panel } from '../ui/panel.tsx'
import { type Column, Table } from '../ui/table.tsx'
import { sanitize } from '../untrusted-text.ts'

const ROWS_MAX = 100
const CELL_CHARS_MAX = 800

export interface AuditLog {
  readonly entries: readonly AuditEntry[]
}

const COLUMNS: readonly Column<AuditEntry>[] = [
  { heading: 'Time', cell: ({ atMs }) => dateTime(atMs) },
  { heading: 'Request', cell: ({ action }) => <Untrusted text={action} /> },
  { heading: 'Status', cell: ({ status }) => status ?? UNKNOWN },
  { heading: 'IP address', cell: ({ address }) => <Untrusted text={address ?? ''} /> },
  { heading: 'Details', cell: (entry) => <Untrusted text={listDetails(entry)} /> },
]

export function AuditPanel({ log }: { log: EdgeResource<AuditLog> }) {
  const { value } = log

  return (
    <Panel id="audit" title="Audit log">
      <Note>{describeLog(log)}</Note>
      {value && (
        <Table
          label="Audit entries"
          bodyId="audit-rows"
          columns={COLUMNS}
          rows={value.entries.slice(0, ROWS_MAX)}
        />
      )}
    </Panel>
  )
}

function describeLog({ value, failure }: EdgeResource<AuditLog>): string | undefined {
  if (failure) {
    return `Could not load the audit log. ${failure.message}`
  }

  if (value === undefined) {
    return undefined
  }

  const total = value.entries.length
  return total > ROWS_MAX ? `The newest ${ROWS_MAX} of ${count(total)} entries.` : 'Newest first.'
}

function Untrusted({ text }: { text: string }) {
  return <bdi>{sanitize(text, CELL_CHARS_MAX) || UNKNOWN}</bdi>
}

function listDetails({ details }: AuditEntry): string {
  return Object.entries(details)
    .map(([name, value]) => `${name}: ${value}`)
    .join(', ')
}
