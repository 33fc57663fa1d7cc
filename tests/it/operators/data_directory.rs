//! Recipes that move, copy and remove `member/`.
