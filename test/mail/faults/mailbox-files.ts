// Reads an edge's mailboxes from its files while the edge is not running. The files are copied
// first, so that the edge still has to perform crash recovery when it restarts.

import { createHash } from 'node:crypto'
import { cpSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { ENVELOPE_ID_BYTES } from '../../../protocol/mail/frames.ts'

export interface EnvelopeOnDisk {
  readonly mailbox: string
  readonly seq: number
  readonly priority: Priority
  readonly bytes: number
}

export interface MailboxFiles {
  readonly envelopes: ReadonlyMap<string, EnvelopeOnDisk>
  /** Inconsistencies found in the files. */
  readonly faults: readonly string[]
}

interface Row {
  readonly rowId: number
  readonly id: Uint8Array
  readonly head: string
  readonly envelope: Uint8Array
}

export function readMailboxFiles(objects: string): MailboxFiles {
  const found = new Map<string, EnvelopeOnDisk>()
  const faults: string[] = []
  const from = join(objects, 'waypost-RelayMailbox')
  if (!existsSync(from)) {
    return { envelopes: found, faults }
  }

  const copy = mkdtempSync(join(tmpdir(), 'waypost-files-'))
  try {
    cpSync(from, copy, { recursive: true })
    for (const name of readdirSync(copy).filter((each) => each.endsWith('.sqlite'))) {
      readOne(join(copy, name), name, found, faults)
    }
  } finally {
    rmSync(copy, { recursive: true, force: true })
  }

  return { envelopes: found, faults }
}

function readOne(
  path: string,
  mailbox: string,
  found: Map<string, EnvelopeOnDisk>,
  faults: string[],
): void {
  const database = new DatabaseSync(path)
  try {
    const check = database.prepare('PRAGMA integrity_check').all() as {
      readonly integrity_check: string
    }[]
    const said = check.map((row) => row.integrity_check).join('; ')
    if (said !== 'ok') {
      faults.push(`${mailbox}: ${said}`)
    }

    if (
      database.prepare("SELECT 1 FROM sqlite_master WHERE name = 'envelopes'").get() === undefined
    ) {
      return
    }

    const rows = database
      .prepare("SELECT row_id AS rowId, id, head, envelope FROM envelopes WHERE head != ''")
      .all()
    for (const { rowId, id, head, envelope } of rows as unknown as Row[]) {
      const { seq, priority, bytes } = JSON.parse(head) as EnvelopeOnDisk
      const text = toBase64url(id)
      const digest = createHash('sha256').update(envelope).digest().subarray(0, ENVELOPE_ID_BYTES)
      if (!digest.equals(id) || bytes !== envelope.length) {
        faults.push(`${mailbox}: envelope ${seq} in row ${rowId} does not match its metadata`)
      }

      if (found.has(text)) {
        faults.push(`${mailbox}: envelope ${text} is stored twice`)
      }

      found.set(text, { mailbox, seq, priority, bytes })
    }
  } finally {
    database.close()
  }
}
