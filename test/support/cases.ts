// How many random cases a property or a schedule runs. `npm test` and CI run a sample, which is the
// same every time. `npm test -- --all` and a direct call of Vitest run them all.

const SAMPLE_SHARE = 1 / 5

/** With fewer cases than this, a property rarely reaches its interesting states. */
const SAMPLE_CASES_MIN = 20

/**
 * Returns the number of cases for this run.
 *
 * @param all The number for a full run.
 * @param sample The number for `npm test`, if each case is too expensive for the default.
 */
export function cases(all: number, sample = defaultSample(all)): number {
  return process.env.WAYPOST_TEST_CASES === 'sample' ? sample : all
}

function defaultSample(all: number): number {
  const share = Math.ceil(all * SAMPLE_SHARE)
  return Math.min(all, Math.max(SAMPLE_CASES_MIN, share))
}
