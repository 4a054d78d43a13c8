// The ways in which a call can fail.

/** The codes after which the library sends a request again. */
export const TEMPORARY_CODES = ["BUSY", "LOCKED", "NOQUORUM", "STORAGEFULL", "UNAVAILABLE", "UNKNOWN"] as const;

export type Code = keyof typeof BY_CODE | (typeof TEMPORARY_CODES)[number];

export class BankError extends Error {
  /** The bank's error code, or undefined if no server has answered. */
  readonly code: Code | undefined;

  constructor(detail: string, code?: Code, options?: ErrorOptions) {
    super(detail, options);
    this.name = new.target.name;
    this.code = code;
  }
}

/** The write may have taken effect, or may do so later. Execute it again, or give it up. */
export class OutcomeUnknown extends BankError {
  override readonly name = "OutcomeUnknown";
}

/** The read has no answer by its deadline, was aborted, or its client is closed. */
export class Unavailable extends BankError {
  override readonly name = "Unavailable";
}

/** The bank has refused a request. Each code has a subclass. */
export class Refused extends BankError {
  /** Whether the write will never take effect. Otherwise its key is still unused, and another attempt can pay. */
  final = false;
  /** The account whose state or key has caused the refusal. */
  account: string | undefined;
  keyOwner: string | undefined;
  /** After `IdReused`, the note that differs from the original request's, and the original's stamp. */
  field: string | undefined;
  stamp: string | undefined;

  static get byCode(): Readonly<Record<string, typeof Refused>> {
    return BY_CODE;
  }
}

/** The capture exceeds its hold. */
export class AboveHold extends Refused {}
/** The key was cancelled. */
export class Cancelled extends Refused {}
/** An account is closed. */
export class Closed extends Refused {}
/** The stamp comes from the bank of which this one is a copy. */
export class Copied extends Refused {}
/** The account was opened with another limit. */
export class Exists extends Refused {}
/** An account is frozen in this direction. */
export class Frozen extends Refused {}
/** The write lacks a key. */
export class IdRequired extends Refused {}
/** Another request has used the key, captured the hold, or reversed the entry. Money may have moved. */
export class IdReused extends Refused {}
/** The balance and the limit do not cover the debit. */
export class Insufficient extends Refused {}
/** The request does not apply to these accounts or this entry. */
export class Invalid extends Refused {}
/** The request is malformed or too large. */
export class Malformed extends Refused {}
/** The bank needs a login. */
export class NoAuth extends Refused {}
/** No entry has this stamp. */
export class NoEntry extends Refused {}
/** The hold has expired, was voided or never existed. */
export class NoHold extends Refused {}
/** The user lacks the right. */
export class NoPerm extends Refused {}
/** The account to close has a balance or a hold. */
export class NotEmpty extends Refused {}
/** A balance could exceed 64 bits. */
export class Overflow extends Refused {}
/** An account does not exist. */
export class UnknownAccount extends Refused {}
/** The user or the password is wrong. */
export class WrongPass extends Refused {}

const BY_CODE = {
  ABOVEHOLD: AboveHold,
  CANCELLED: Cancelled,
  CLOSED: Closed,
  COPIED: Copied,
  EXISTS: Exists,
  FROZEN: Frozen,
  IDREQUIRED: IdRequired,
  IDREUSED: IdReused,
  INSUFFICIENT: Insufficient,
  INVALID: Invalid,
  ERR: Malformed,
  NOAUTH: NoAuth,
  NOENTRY: NoEntry,
  NOHOLD: NoHold,
  NOPERM: NoPerm,
  NOTEMPTY: NotEmpty,
  OVERFLOW: Overflow,
  UNKNOWNACCOUNT: UnknownAccount,
  WRONGPASS: WrongPass,
};

/** The body of an error response. */
export interface Problem {
  status: number;
  code: Code;
  detail: string;
  outcome: "not-done" | "unknown";
  final?: boolean;
  account?: string;
  key_owner?: string;
  field?: string;
  stamp?: string;
}

export function refusalOf(problem: Problem): Refused {
  const refusal = new (Refused.byCode[problem.code] ?? Refused)(problem.detail, problem.code);
  refusal.final = problem.final === true;
  refusal.account = problem.account;
  refusal.keyOwner = problem.key_owner;
  refusal.field = problem.field;
  refusal.stamp = problem.stamp;
  return refusal;
}
