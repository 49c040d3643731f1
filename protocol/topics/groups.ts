// Decides how many groups a topic has. A group is a room in which subscribers find their
// neighbours.

/**
 * Upper bound on the average group size. Once a topic has several groups, the average is more than
 * half of this value.
 */
const GROUP_SIZE_MAX = 128
/**
 * Subscribers change groups only once the topic's size has passed a threshold by this factor, so
 * that a size near the threshold does not cause constant regrouping.
 */
const HYSTERESIS = 1.25
/**
 * Subscribers wait for a random time between this delay and twice this delay before regrouping, so
 * that they do not all move at once.
 */
export const REGROUP_MS = 10_000

/**
 * Returns the number of groups for a topic of this size. The number is a power of two, so half of
 * each group stays together when the topic doubles in size.
 */
export function groupCount(size: number): number {
  return 2 ** Math.max(0, Math.ceil(Math.log2(size / GROUP_SIZE_MAX)))
}

/**
 * `oldCount` is the number of groups that the topic had when the subscriber was assigned to its
 * groups.
 */
export function needsOtherGroups(size: number, oldCount: number): boolean {
  return groupCount(size / HYSTERESIS) > oldCount || groupCount(size * HYSTERESIS) < oldCount
}
