// The controls that ban one peer or lift its ban, and their requests.

import { useRef, useState } from 'hono/jsx/dom'
import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import { type RequestFailure, type Result, requestJson } from '../../edge/request.ts'
import { shortId } from '../../format.ts'
import { announce } from '../../ui/announce.ts'
import { ConfirmButton, Problem } from '../../ui/form.tsx'

const DURATIONS = {
  '1 hour': HOUR_MS,
  '1 day': DAY_MS,
  '1 week': 7 * DAY_MS,
  '30 days': 30 * DAY_MS,
  Permanent: 0,
}

/** Takes the value of one of the `DurationOptions`. */
export function parseBanDuration(value: string | undefined): number | 'permanent' {
  const ms = Number(value)
  return ms > 0 ? ms : 'permanent'
}

/** The value of each option is the duration of a ban in milliseconds, or 0 for no end. */
export function DurationOptions() {
  return (
    <>
      {Object.entries(DURATIONS).map(([label, ms]) => (
        <option key={label} value={`${ms}`}>
          {label}
        </option>
      ))}
    </>
  )
}

interface BanControlsProps {
  readonly network: string
  readonly id: string
  readonly isBanned: boolean
  onChanged(): void
}

export function BanControls({ network, id, isBanned, onChanged }: BanControlsProps) {
  const [problem, setProblem] = useState('')
  const durationSelect = useRef<HTMLSelectElement>(null)

  async function toggleBan() {
    const forMs = parseBanDuration(durationSelect.current?.value)
    const failure = isBanned ? await unbanPeer(network, id) : await banPeer({ network, id, forMs })

    setProblem(failure?.message ?? '')
    onChanged()
  }

  return (
    <div class="peer-listing">
      <select ref={durationSelect} aria-label="Duration" hidden={isBanned}>
        <DurationOptions />
      </select>
      <ConfirmButton
        text={isBanned ? 'Remove from blacklist' : 'Add to blacklist'}
        target={shortId(id)}
        onConfirm={toggleBan}
      />
      <Problem>{problem}</Problem>
    </div>
  )
}

// ---- requests -----------------------------------------------------------------------------------
//
// Each announces its success to screen readers, and resolves to the failure if there is one.

// Other parts of the dashboard may not import the feature's protocol, so they get this type here.
export type { Ban } from '../../../protocol/features/admin/blacklist/machine.ts'

interface BanRequest {
  readonly network: string
  readonly id: string
  readonly forMs: number | 'permanent'
  readonly reason?: string
  readonly note?: string
}

export async function banPeer({
  network,
  id,
  forMs,
  reason = 'admin',
  note,
}: BanRequest): Promise<RequestFailure | undefined> {
  const body = {
    network,
    id,
    reason,
    untilMs: forMs === 'permanent' ? undefined : Date.now() + forMs,
    note: note || undefined,
  }

  const result = await requestJson('network/blacklist', { method: 'POST', body })
  return announceOrFail(result, `Added ${shortId(id)} to the blacklist`)
}

export async function unbanPeer(network: string, id: string): Promise<RequestFailure | undefined> {
  const path = `network/blacklist/${encodeURIComponent(id)}`
  const result = await requestJson(path, { method: 'DELETE', network })
  return announceOrFail(result, `Removed ${shortId(id)} from the blacklist`)
}

function announceOrFail(result: Result<unknown>, success: string): RequestFailure | undefined {
  if ('failure' in result) {
    return result.failure
  }

  announce(success)
  return undefined
}
