// The controls that ban one peer or lift its ban.

import { useRef, useState } from 'hono/jsx/dom'
import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import { shortId } from '../../format.ts'
import { ConfirmButton, Problem } from '../../ui/form.tsx'
import { banPeer, unbanPeer } from './requests.ts'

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
