// Limits of identities that a device keeps.

/** Length of an identity's name. In a file name each character may take three, and a file name has at most 255. Above: RangeError. */
export const IDENTITY_NAME_LENGTH_MAX = 64

/** Length of a passphrase. Above: RangeError. */
export const PASSPHRASE_LENGTH_MAX = 1_024

/**
 * Rounds of PBKDF2-HMAC-SHA-256 for a passphrase, as OWASP recommends (2023 to 2026). They take 0.2 s on a desktop, and 1 s on a slow
 * phone. Short passphrases can still be guessed.
 */
export const PASSPHRASE_ROUNDS = 600_000
/**
 * The most rounds that a backup can ask for. They take a few seconds. Above: it does not open, so that a forged backup cannot block a page.
 */
export const PASSPHRASE_ROUNDS_MAX = 10_000_000
