// Reproducible random numbers for the simulated Cloudflare (platform.ts).

/**
 * Returns a generator of numbers in [0, 1). It is a linear congruential generator with the
 * constants of Numerical Recipes.
 */
export function createSeededRandom(seed: number): () => number {
  let state = Math.imul(seed, 0x9e3779b9)
  return () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0
    return state / 2 ** 32
  }
}
