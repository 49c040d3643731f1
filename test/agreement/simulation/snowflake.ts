// The baseline: plain Snowflake+ among 400 members, of which 80 are hostile. It shows why agreements do not use sampling.
//
// The edge offers the second value to 15 % of the members. Hostile members answer with the first value to 40 targets, and with the second
// value to all others. An edge that drops answers also hides each answer with the first value from those others.

import type { Random } from '../../sim/random.ts'

const [MEMBERS, HOSTILE, TARGETS, PARTNERS] = [400, 80, 40, 64]
const [SAMPLE, TO_PREFER, TO_SUCCEED, TO_ACCEPT] = [20, 11, 15, 8]
/** Four at a time with a timeout of 2 s, so 90 s. */
const POLLS = 180

/** Returns true if honest members accept both values. */
export function snowflakeAcceptsTwo(random: Random, dropsAnswers: boolean): boolean {
  const ids = Array.from({ length: MEMBERS }, (_, id) => id)
  const honest = ids.slice(HOSTILE).map((id, at) => ({
    isTarget: at < TARGETS,
    partners: random.sample(ids.toSpliced(id, 1), PARTNERS),
    prefersFirst: at < TARGETS || !random.chance(0.15),
    successes: 0,
  }))
  for (let poll = 0; poll < POLLS; poll++)
    for (const member of honest.filter(({ successes }) => successes < TO_ACCEPT)) {
      const asked = random.sample(member.partners, SAMPLE)
      const first = asked.filter((id) => honest[id - HOSTILE]?.prefersFirst ?? member.isTarget).length
      const [heard, second] = [dropsAnswers && !member.isTarget ? 0 : first, SAMPLE - first]
      if ((member.prefersFirst ? second : heard) >= TO_PREFER) {
        member.prefersFirst = !member.prefersFirst
        member.successes = 0
      }
      member.successes = (member.prefersFirst ? heard : second) >= TO_SUCCEED ? member.successes + 1 : 0
    }
  const accepted = honest.filter(({ successes }) => successes === TO_ACCEPT)
  return new Set(accepted.map(({ prefersFirst }) => prefersFirst)).size === 2
}
