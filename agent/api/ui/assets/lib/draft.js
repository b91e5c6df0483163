/** What a user edits, while somebody else may change the same. */

/** @template {{ModifyIndex: number}} Stored */
export class Draft {
  /** What the fields start with. @type {Stored | undefined} */
  base;
  /** What the cluster has now. @type {Stored | undefined} */
  newest;
  isTouched = false;
  /** Identifies the fields: they are made anew when the user drops what was typed. */
  version = 0;

  /**
   * Takes what the cluster has, unless the user is at it.
   * @param {Stored} newest
   */
  follow(newest) {
    this.newest = newest;
    if (!this.isTouched) {
      this.base = newest;
    }
    return this.base ?? newest;
  }

  /** Whether somebody changed it since the user began to. */
  get isOutdated() {
    return this.base?.ModifyIndex !== this.newest?.ModifyIndex;
  }

  touch() {
    this.isTouched = true;
  }

  /**
   * Called after the user saved it.
   * @param {Stored} saved
   */
  saved(saved) {
    this.isTouched = false;
    this.follow(saved);
  }

  /** Drops what was typed. */
  reset() {
    this.isTouched = false;
    this.base = this.newest;
    this.version += 1;
  }
}
