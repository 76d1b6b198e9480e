"""Profile-guided optimization: `compiler` builds the binary, and `training` runs its loads."""
