// The errors with which a DAG rejects an append, fails to open, or closes.

import { WaypostError } from '../../../protocol/core/base/errors.ts'

const ERRORS = {
  'too-large': {
    message: 'the value is larger than 15 KiB',
    hint: 'Store it with `dht.put`, and append its CID.',
  },
  'not-allowed': {
    message: 'only members may append',
    hint: 'Ask a member to call `updateMembers`.',
  },
  'queue-full': {
    message: 'this member has too many pending appends',
    hint: 'Wait until some of them are final.',
  },
  rejected: {
    message: 'the append is invalid',
    hint: '`validate` did not return true for it.',
  },
  declined: {
    message: 'the append was declined',
    hint: '`apply` returned false or threw, or the data grew too large.',
  },
  timeout: {
    message: 'the append is not final yet',
    hint: 'Over two thirds of the validators must have this DAG open. To try again safely, pass the `id` of this append.',
  },
  'not-found': {
    message: 'the DAG no longer remembers whether an append of this age became final',
    hint: "Look for its effect in `data`. If the append is new, this device's clock is behind, so append again once the DAG is ready.",
  },
  'checkpoint-mismatch': {
    message: 'the members computed other data',
    hint: 'All need the same deterministic `apply`.',
  },
} as const

export function dagError(code: keyof typeof ERRORS): WaypostError {
  const { message, hint } = ERRORS[code]
  return new WaypostError(code, message, { hint })
}

export function openTimeoutError(title: string): WaypostError {
  const problem = `no member has supplied the newest state of ${title}`
  return new WaypostError('timeout', problem, {
    hint: 'Only members can read a DAG, and the edge does not store it. A validator must have it open.',
  })
}
